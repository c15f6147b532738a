package ctl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/service/backup"
)

var backupClusterCommand = command{
	use:   "backup_cluster [FILE|-]",
	short: "Back up all nodes of a running cluster at one consistent moment",
	long: "The backup goes to a file, to standard output, or with --store to an object store in the nodes' " +
		"configuration. All nodes must be running. A standalone node is a cluster of one. The backup has the " +
		"definitions and messages, but neither the configuration nor archived messages. The file is readable only by " +
		"its owner, and appears under its name only when it is complete.",
	example: "backup_cluster /backups/cluster.tar",
	flags:   backUpCluster,
}

// fileOrStore returns the file of a backup. It fails unless exactly one of that and store is given.
func (r *run) fileOrStore(store string) (file string, err error) {
	if len(r.args) > 0 {
		file = r.args[0]
	}
	if (file == "") == (store == "") {
		err = r.command.argumentError(r.tool, r.args, "Pass either a file, - or --store NAME.")
	}
	return file, err
}

func backUpCluster(f *pflag.FlagSet) action {
	var request backup.Request
	f.StringVar(&request.Store, "store", "", "upload to the object store `NAME` of the keys archive.NAME.*")
	f.StringArrayVar(&request.Recipients, "recipient", nil, "encrypt to this public `KEY` of age; can be repeated")
	f.BoolVar(&request.Unencrypted, "unencrypted", false, "allow --store without --recipient")
	return func(r *run) error {
		file, err := r.fileOrStore(request.Store)
		if err != nil {
			return err
		}
		if f.Changed("recipient") && len(request.Recipients) == 0 { // as from an unset shell variable
			return r.badArgument("--recipient cannot be an empty string")
		}
		if file != "-" {
			r.banner("Backing up the cluster of node %s ...", r.nodeName())
		}
		r.api.HTTP.Timeout = 0 // the nodes end a backup that makes no progress
		if request.Store != "" {
			return r.uploadBackup(request)
		}
		var size int64
		err = r.saveBackup(file, func(w io.Writer) (err error) {
			size, err = r.downloadBackup(request, w)
			return err
		})
		if err == nil && file != "-" {
			r.printOutcome(Table{{"file", file}, {"bytes", size}}, "The backup %q is complete (%s)", file, megabytes(size))
		}
		return err
	}
}

// printOutcome prints v as JSON, or else an informational line.
func (r *run) printOutcome(v Table, format string, values ...any) {
	if r.banner(format, values...); r.formatter == "json" {
		r.printPassed("", v...)
	}
}

const clusterBackupPath = "leveret/backup/cluster?progress=true"

// backupLine is a line of progress, the result, or the cause of a failure.
type backupLine struct {
	ID, Error, Reason string
	Bytes             int64
	Total             int64 `json:"total_bytes"`
}

// failure returns nil unless the line has the cause of a failure.
func (l backupLine) failure() error {
	switch {
	case l.Reason == "":
		return nil
	case l.Error == "corrupt_data":
		return failed(exitData, l.Reason)
	}
	return failed(exitUnavailable, l.Reason)
}

func (r *run) uploadBackup(request backup.Request) error {
	res, err := r.open(http.MethodPost, clusterBackupPath, request)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	progress := r.showProgress("Uploaded")
	for lines := json.NewDecoder(res.Body); ; {
		var line backupLine
		switch err := lines.Decode(&line); {
		case err != nil:
			return interrupted(err)
		case line.Reason != "":
			return line.failure()
		case line.ID != "":
			text := fmt.Sprintf("The backup %s is complete (%s)", line.ID, megabytes(line.Bytes))
			if r.quiet || r.silent {
				text = line.ID
			}
			r.printPassed(text, Pair{"id", line.ID}, Pair{"bytes", line.Bytes})
			return nil
		}
		_ = progress(line.Bytes, line.Total) // it never fails
	}
}

func (r *run) downloadBackup(request backup.Request, to io.Writer) (size int64, err error) {
	res, err := r.open(http.MethodPost, clusterBackupPath, request)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	total, _ := strconv.ParseInt(res.Header.Get("Leveret-Backup-Bytes"), 10, 64) // 0 is unknown
	d := &download{to: to, total: total, progress: r.showProgress("Copied")}
	_, err = io.CopyBuffer(d, res.Body, make([]byte, 256<<10))
	// A proxy can turn an aborted response into a complete one, so the end of the file decides.
	switch last := d.lastLine(); {
	case d.err != nil:
		return 0, failed(exitUnavailable, d.err.Error())
	case last.Reason != "":
		return 0, last.failure()
	case err != nil:
		return 0, interrupted(err)
	case !backup.EndsFile(d.tail):
		return 0, interrupted(io.ErrUnexpectedEOF)
	}
	return d.size, nil
}

// download writes a backup file, and keeps its last bytes.
type download struct {
	to          io.Writer
	progress    backup.Progress
	size, total int64
	tail        []byte
	err         error
}

// lastLine returns the line that follows an aborted download, if any.
func (d *download) lastLine() (last backupLine) {
	if json.Unmarshal(d.tail[bytes.LastIndexByte(bytes.TrimRight(d.tail, "\n"), '\n')+1:], &last) != nil {
		return backupLine{}
	}
	return last
}

// Write implements io.Writer.
func (d *download) Write(p []byte) (n int, _ error) {
	const tailBytes = 4096
	if n, d.err = d.to.Write(p); d.err != nil {
		return n, d.err
	}
	d.tail = append(d.tail, p[max(0, n-tailBytes):]...)
	d.tail = append(d.tail[:0], d.tail[max(0, len(d.tail)-tailBytes):]...)
	d.size += int64(n)
	return n, d.progress(d.size, d.total)
}

// showProgress returns a function that prints a line to standard error now and then: after a second, and then at
// intervals that grow to a minute.
func (r *run) showProgress(verb string) backup.Progress {
	began := time.Now()
	next := time.Second
	return func(done, total int64) error {
		took := time.Since(began)
		if r.quiet || r.silent || took < next || done == 0 {
			return nil
		}
		next = took + min(time.Second+took/10, time.Minute)
		text := verb + " " + megabytes(done)
		if done <= total {
			text += fmt.Sprintf(" of %s (%d%%)", megabytes(total), 100*done/total)
		}
		fmt.Fprintln(r.errOut, text)
		return nil
	}
}

func megabytes(n int64) string { return fmt.Sprintf("%.1f MB", float64(n)/1e6) }
