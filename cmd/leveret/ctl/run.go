package ctl

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
	"github.com/leveretmq/leveret/mgmt/api"
)

// NodeLocation tells the tools where to find a node on this machine.
type NodeLocation struct {
	Socket string // path of the control socket in its data directory
	Node   string // the node's configured name
	Port   int    // its first AMQP port, or 0
	// Environ is the environment of the tool.
	Environ []string
	// Secret is the configured Erlang cookie or cluster secret, or "".
	Secret string
	// TLS loads the configuration for inter-node TLS, which may be nil. Target resolves the name
	// of another node. Both are nil if other nodes cannot be reached.
	TLS    func() (*tls.Config, error)
	Target func(node string) cluster.Target
	// WithConfig returns the location for another configuration file. It may be nil.
	WithConfig func(file string) NodeLocation
	// Plugins are the sources of plugins that this environment configures.
	Plugins config.PluginSources
	// Config loads the given configuration file, or the default one if file is empty. plugins count as
	// enabled in addition to the configured ones. Config may be nil.
	Config func(file string, asRabbitMQ bool, plugins []string) Config
}

// settings holds the flags that all commands share.
type settings struct {
	Endpoint
	find                                            func(asRabbitMQ bool) NodeLocation
	node, vhost, formatter, cookie                  string
	quiet, silent, noHeaders, longNames, asRabbitMQ bool
	timeoutSeconds                                  float64
	yes                                             bool // only in the commands that can ask for confirmation
}

func (s *settings) flags(f *pflag.FlagSet) {
	f.StringVarP(&s.node, "node", "n", "", "target `NODE` as NAME@HOST or NAME@HOST:PORT; another node is reached through its inter-node port")
	f.StringVar(&s.cookie, "erlang-cookie", "",
		"`SECRET` for reaching another node; the default is this environment's Erlang cookie or cluster.secret")
	f.StringVarP(&s.vhost, "vhost", "p", "/", "virtual host")
	f.StringVar(&s.formatter, "formatter", "table", "output format: table, json, csv or pretty_table")
	f.BoolVarP(&s.quiet, "quiet", "q", false, "suppress informational messages")
	f.BoolVarP(&s.silent, "silent", "s", false, "suppress informational messages and table headers")
	f.BoolVar(&s.noHeaders, "no-table-headers", false, "omit table headers")
	f.BoolVarP(&s.longNames, "longnames", "l", false, "no effect: short and long host names both work")
	f.Float64VarP(&s.timeoutSeconds, "timeout", "t", 60, "timeout in seconds; 0 or infinity means no timeout")
	unitflag.Seconds(f, "timeout")
	s.Flags(f)
	f.BoolVar(&s.asRabbitMQ, "as-rabbitmq", false,
		"find the node at RabbitMQ's paths; implied when invoked under a RabbitMQ tool's name")
	f.BoolP("help", "?", false, "show this help")
}

// maxTimeoutSeconds is the limit from which a timeout, such as infinity, means no timeout.
const maxTimeoutSeconds = 1e9

// timeout returns how long the command may take. 0 means no limit.
func (s *settings) timeout() time.Duration {
	if !(s.timeoutSeconds > 0 && s.timeoutSeconds < maxTimeoutSeconds) { // negated so that NaN means no limit too
		return 0
	}
	return time.Duration(s.timeoutSeconds * float64(time.Second))
}

// timeoutText formats the timeout in seconds with the given number of decimal places.
func (s *settings) timeoutText(digits int) string {
	if s.timeout() == 0 {
		return "infinity"
	}
	return strconv.FormatFloat(s.timeoutSeconds, 'f', digits, 64)
}

// run is the state of one command invocation.
type run struct {
	settings
	command     *command
	tool        *tool
	cmd         *cobra.Command
	args        []string
	in          io.Reader
	out, errOut io.Writer
	location    NodeLocation
	api         *api.Client
	name        string          // the node's name, once known
	remote      *cluster.Target // not nil if api uses the inter-node port of another node
}

// formatters are RabbitMQ's output formats, except erlang.
var formatters = []string{"table", "json", "csv", "pretty_table"}

func (k *command) run(r *run, do action) error {
	r.command = k
	if !slices.Contains(formatters, r.formatter) {
		return &Exit{1, "** (ArgumentError) unknown formatter " + r.formatter + "; the formatters are " +
			strings.Join(formatters, ", ")}
	}
	if err := r.checkNames(); err != nil {
		return err
	}
	out := &trackingWriter{Writer: r.cmd.OutOrStdout()}
	r.out, r.errOut, r.in = out, r.cmd.ErrOrStderr(), r.cmd.InOrStdin()
	defer r.closeClient()
	if err := r.openClient(); err != nil {
		return err
	}
	if err := do(r); err != nil {
		return r.translateError(err)
	}
	if r.formatter == "json" && !out.written { // RabbitMQ prints this for a command without a result
		r.printValue(Table{{"node", r.nodeName()}, {"result", "ok"}}, "")
	}
	return nil
}

// trackingWriter records whether anything was written.
type trackingWriter struct {
	io.Writer
	written bool
}

// Write implements io.Writer.
func (w *trackingWriter) Write(b []byte) (int, error) {
	w.written = true
	return w.Writer.Write(b)
}

// binaryOut returns standard output for a result that is not text.
func (r *run) binaryOut() io.Writer {
	if w, ok := r.out.(*trackingWriter); ok {
		w.written = true
	}
	return RawOutput(r.cmd.OutOrStdout())
}

// checkNames rejects an empty virtual host or first argument. An unset shell variable produces one,
// and the API would treat the resulting path as the whole collection.
func (r *run) checkNames() error {
	_, arguments, _ := strings.Cut(r.command.use, " ")
	first, _, _ := strings.Cut(arguments, " ")
	switch required, _ := r.command.argCount(); {
	case r.vhost == "":
		return noVHost("")
	case required > 0 && r.args[0] == "" && first != "REASON":
		return r.badArgument(strings.ToLower(first) + " cannot be an empty string")
	}
	return r.checkOptions()
}

// emptyOptions are the options for which the empty string is a value.
var emptyOptions = []string{"description", "tags", "default-queue-type", "erlang-cookie"}

// checkOptions refuses an empty option, which is what an unset variable becomes in a shell. As an absent option, it
// would select everything, or another node.
func (r *run) checkOptions() (err error) {
	r.cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Value.String() == "" && !slices.Contains(emptyOptions, f.Name) {
			err = r.command.argumentError(r.tool, r.args, "--"+f.Name+" cannot be empty; give a value, or omit the option.")
		}
	})
	return err
}

// errOtherNode means that a node responded, but not the one that --node names.
var errOtherNode = errors.New("the node running here is named")

func (r *run) needsNoNode() bool {
	return slices.Contains([]string{"version", "help", "hash_password", "restore", "rename_cluster_node",
		"restore_cluster", "list_backups",
		"encode", "decode", "encrypt_conf_value", "decrypt_conf_value", "list_ciphers", "list_hashes"},
		r.command.name())
}

// fullName expands --node to NAME@HOST, as RabbitMQ's tools do.
func (r *run) fullName() string {
	name, host, ok := strings.Cut(r.node, "@")
	if !ok {
		_, host, _ = strings.Cut(r.location.Node, "@")
	}
	return cmp.Or(name, "rabbit") + "@" + host
}

// fetchName asks the node for its name. If the broker is stopped, it returns the name together with
// an error; see isBrokerStopped.
func (r *run) fetchName() (string, error) {
	o, err := r.overview("node")
	// the process is up, but the broker is not
	if apiErr, ok := cause(err).(*api.StatusError); ok && apiErr.Node != "" {
		r.name = apiErr.Node
		return r.name, err
	}
	if err != nil {
		return "", err
	}
	r.name = o.Node
	return r.name, nil
}

// nodeName returns the node's name. If the node does not respond, it falls back to --node or the
// configured name.
func (r *run) nodeName() string {
	if r.name == "" {
		if _, err := r.fetchName(); err != nil && r.name == "" {
			r.name = r.localName()
			if r.node != "" {
				r.name = r.fullName()
			}
		}
	}
	return r.name
}

// banner prints an informational line, unless the output is quiet or machine-readable. A name among the values
// cannot add a line.
func (r *run) banner(format string, values ...any) {
	for i, v := range values {
		if s, ok := v.(string); ok {
			values[i] = EscapeLine(s)
		}
	}
	if !r.quiet && !r.silent && r.formatter != "json" && r.formatter != "csv" {
		fmt.Fprintf(r.out, format+"\n", values...)
	}
}
