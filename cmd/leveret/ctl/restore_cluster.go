package ctl

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/s3"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/datadir"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/service/backup"
)

var restoreClusterCommand = command{
	use:   "restore_cluster [FILE|-]",
	short: "Restore one member of a cluster backup into a new data directory, or verify the backup",
	long: "Run the same command on every node while it is stopped, and then start the nodes in any order. --data-dir " +
		"must name a new or empty directory. The restored cluster has a new ID, so it never joins its original. Its " +
		"archive is read-only until resume_archive, and its links to other brokers wait for resume_links.",
	example: "restore_cluster /backups/cluster.tar --data-dir /var/lib/leveret",
	flags: func(f *pflag.FlagSet) action {
		o := storeFlags(f)
		f.StringVar(&o.id, "backup", "", "the `ID` of the backup in the store, as list_backups shows it")
		f.StringVar(&o.member, "member", "", "the `NAME` of the member in the backup; the default is the one that gets this node's name")
		f.StringArrayVar(&o.renames, "rename", nil, "give a member a new name, as `OLD=NEW`; pass all renames on every node")
		f.StringArrayVar(&o.identityFiles, "identity", nil, "decrypt with the private keys of age in `FILE`")
		f.BoolVar(&o.verify, "verify", false, "check all members, and write nothing")
		return o.restoreCluster
	},
}

var listBackupsCommand = command{
	use:     "list_backups",
	short:   "List the cluster backups in an object store",
	long:    "The command reads the store's settings from the configuration. No node has to be running.",
	example: "list_backups --store main",
	flags:   func(f *pflag.FlagSet) action { return storeFlags(f).listBackups },
}

// backupOptions holds the flags of restore_cluster and list_backups.
type backupOptions struct {
	store, configFile, id, member string
	renames, identityFiles        []string
	verify                        bool
}

func storeFlags(f *pflag.FlagSet) *backupOptions {
	o := &backupOptions{}
	f.StringVar(&o.store, "store", "", "read from the object store `NAME` of the keys archive.NAME.*")
	f.StringVar(&o.configFile, "config", "", "the node's configuration `FILE`, if it is not the default")
	return o
}

// offlineConfig returns the configuration of a node that need not be running.
func (o *backupOptions) offlineConfig(r *run) (Config, error) {
	if r.location.Config == nil {
		return Config{Node: r.location.Node}, nil
	}
	c := r.location.Config(o.configFile, r.asRabbitMQ, nil)
	if c.Err != nil {
		return c, failed(exitData, "cannot read the node's configuration: "+c.Err.Error())
	}
	return c, nil
}

func (o *backupOptions) openStore(r *run) (*s3.Store, error) {
	c, err := o.offlineConfig(r)
	for _, s := range c.Stores {
		if s.Name == o.store && s.Store != nil { // a machine for verification may lack the files of other settings
			return s.Store, nil
		}
	}
	return nil, cmp.Or(err, failed(exitUsage, fmt.Sprintf("the configuration has no store %q; define it with the keys "+
		"archive.NAME.*, or name the node's configuration file with --config", o.store)))
}

func (o *backupOptions) listBackups(r *run) error {
	if o.store == "" {
		return r.command.argumentError(r.tool, r.args, "--store is required.")
	}
	store, err := o.openStore(r)
	if err != nil {
		return err
	}
	defer store.Close()
	r.banner("Listing the backups in store %s ...", o.store)
	all, err := backup.List(r.cmd.Context(), store)
	if err != nil {
		return failed(exitUnavailable, err.Error())
	}
	var rows []Table
	for _, l := range all {
		state, m, taken := "complete", cmp.Or(l.Manifest, &backup.Manifest{}), ""
		if l.Fault != nil {
			if state = "incomplete"; errors.As(l.Fault, new(*backup.CorruptError)) {
				state = "corrupt"
			}
			fmt.Fprintf(r.errOut, "Warning: %s: %v\n", l.ID, l.Fault)
		}
		var encrypted any
		if l.Manifest != nil {
			taken, encrypted = m.Time.Format(time.RFC3339), m.Encrypted
		}
		rows = append(rows, Table{{"id", l.ID}, {"state", state}, {"time", taken}, {"bytes", l.Bytes},
			{"encrypted", encrypted}, {"cluster_name", m.Cluster}, {"members", strings.Join(m.Names(), ", ")}})
	}
	r.printRows(plainColumns("id state time bytes encrypted cluster_name members"), rows)
	return nil
}

func (o *backupOptions) restoreCluster(r *run) error {
	file, err := r.fileOrStore(o.store)
	switch {
	case err != nil:
		return err
	case (o.id == "") != (o.store == ""):
		return r.command.argumentError(r.tool, r.args, "--store and --backup need each other; list_backups shows the IDs.")
	case r.DataDir == "" && !o.verify:
		return r.command.argumentError(r.tool, r.args, "Pass --data-dir with a new or empty directory, or --verify.")
	}
	use := func(b *backup.Reader, err error) error {
		if err == nil {
			err = addIdentities(b, o.identityFiles)
		}
		if err == nil && o.verify {
			err = r.verifyBackup(b)
		} else if err == nil {
			err = o.restoreMember(r, b)
		}
		return restoreError(err)
	}
	if file != "" {
		return r.withBackupFile(file, func(from io.Reader) error { return use(backup.OpenFile(from)) })
	}
	store, err := o.openStore(r)
	if err != nil {
		return err
	}
	defer store.Close()
	return use(backup.OpenStore(r.cmd.Context(), store, o.id))
}

// restoreError tells a store or disk that has failed from an invalid backup.
func restoreError(err error) error {
	switch {
	case err == nil || errors.As(err, new(*Exit)):
		return err
	case errors.As(err, new(*archive.Error)) || errors.As(err, new(*fs.PathError)):
		return failed(exitUnavailable, err.Error())
	}
	return failed(exitData, err.Error())
}

func addIdentities(b *backup.Reader, files []string) error {
	for _, name := range files {
		if strings.HasPrefix(name, "AGE-SECRET-KEY-") { // an error about the file would print it
			return errors.New("--identity needs the name of a file, not the key itself")
		}
		keys, err := rootfile.Read(name)
		if err == nil {
			err = b.AddIdentities(bytes.NewReader(keys))
		}
		if err != nil {
			return fmt.Errorf("cannot use the identity %q: %w", name, err)
		}
	}
	return nil
}

func (r *run) verifyBackup(b *backup.Reader) error {
	m, check := b.Manifest, backup.Verify
	r.banner("Verifying the backup %s ...", m.ID)
	if b.Locked() {
		check = func(io.Reader) error { return nil }
		fmt.Fprintln(r.errOut, "Warning: the backup is encrypted, so only its checksums are verified; "+
			"pass --identity FILE to check that you can decrypt it.")
	}
	if err := b.Read(m.Names(), r.showProgress("Verified"), check); err != nil {
		return err
	}
	if err := m.Corruption(); err != nil {
		return err
	}
	r.printOutcome(Table{{"id", m.ID}, {"bytes", m.Size()}, {"checksums_only", b.Locked()}},
		"The backup is valid: %s of %s, taken at %s", megabytes(m.Size()), strings.Join(m.Names(), ", "),
		m.Time.Format(time.RFC3339))
	return nil
}

func (o *backupOptions) restoreMember(r *run, b *backup.Reader) error {
	if b.Locked() {
		return errors.New("the backup is encrypted; pass the file with its private key as --identity FILE")
	}
	id, members := b.Manifest.ID, b.Manifest.Names()
	names, err := newNames(members, o.renames)
	if err != nil {
		return err
	}
	member, err := o.chooseMember(r, members, names)
	if err = cmp.Or(err, rootfile.Renounce()); err != nil {
		return err
	}
	r.banner("Restoring member %s of the backup %s to %q ...", member, id, r.DataDir)
	var warnings []string
	if err := b.Read([]string{member}, r.showProgress("Restored"), func(from io.Reader) (err error) {
		warnings, err = datadir.RestoreMember(r.DataDir, from,
			datadir.RestoreMemberOptions{BackupID: id, Renames: names})
		return err
	}); err != nil {
		return err
	}
	if err := b.Manifest.Corruption(); err != nil {
		warnings = append(warnings, err.Error()+". That node may start only with --salvage")
	}
	for _, w := range warnings {
		fmt.Fprintln(r.errOut, "Warning:", w)
	}
	next := "Start the node."
	if len(members) > 1 {
		next = fmt.Sprintf("Start the node as %s. It waits for all %d members.", names[member], len(members))
	}
	r.printOutcome(Table{{"id", id}, {"member", member}, {"node", names[member]}},
		"%s Then run resume_links and resume_archive, unless the original still runs.", next)
	return nil
}

// newNames returns the name that each member has after the renames in pairs.
func newNames(members, pairs []string) (map[string]string, error) {
	names, taken := map[string]string{}, map[string]bool{}
	for _, pair := range pairs {
		old, name, _ := strings.Cut(pair, "=")
		switch short, host, _ := strings.Cut(name, "@"); {
		case short == "" || host == "":
			return nil, fmt.Errorf("--rename %q must have the form OLD=NEW, with names such as rabbit@host", pair)
		case !slices.Contains(members, old):
			return nil, unknownMember(old, members)
		case names[old] != "":
			return nil, fmt.Errorf("%s is renamed twice; pass one --rename for each member", old)
		}
		names[old] = name
	}
	for _, old := range members {
		if names[old] = cmp.Or(names[old], old); taken[names[old]] {
			return nil, fmt.Errorf("two members would be named %s; give each its own name", names[old])
		}
		taken[names[old]] = true
	}
	return names, nil
}

func (o *backupOptions) chooseMember(r *run, members []string, names map[string]string) (string, error) {
	switch {
	case slices.Contains(members, o.member):
		return o.member, nil
	case o.member != "":
		return "", unknownMember(o.member, members)
	case len(members) == 1:
		return members[0], nil
	}
	c, err := o.offlineConfig(r)
	if r.node != "" {
		c.Node, err = r.fullName(), nil
	}
	if i := slices.IndexFunc(members, func(old string) bool { return names[old] == c.Node }); i >= 0 {
		return members[i], err
	}
	return "", cmp.Or(err, fmt.Errorf("no member gets this node's name, %s; the backup has %s; pass --rename OLD=%s, "+
		"--member or --config", c.Node, strings.Join(members, ", "), quote.Shell(c.Node)))
}

func unknownMember(name string, members []string) error {
	return fmt.Errorf("the backup has no member %q; its members are %s", name, strings.Join(members, ", "))
}
