package program

import (
	"errors"
	"fmt"
	"net"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/logs"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
)

func (p Process) serverCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "server",
		Short: "Run a broker node",
		Long: `Run a broker node until it receives SIGTERM or SIGINT. SIGHUP reloads the
settings that can change at runtime.

AMQP 0-9-1 and AMQP 1.0 are always on. --enable adds these plugins, and also
accepts RabbitMQ's names for them:

` + config.PluginTable() + `

Flags override environment variables (LEVERET_* and RABBITMQ_*), which override
the configuration files. See "leveret config --help" for the names and the order.`,
		Example: "  leveret server --enable kafka,mqtt --data-dir /var/lib/leveret",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 && args[0] == "stop" {
				return errors.New("to stop a running node, use `leveret ctl stop` or `rabbitmqctl stop`")
			}
			if len(args) > 0 && !slices.Equal(args, []string{"start"}) { // rabbitmq-server accepts "start" too
				return fmt.Errorf("unexpected argument %q: the server takes only flags; see --help", args[0])
			}
			return nil
		},
		PersistentPreRun: func(*cobra.Command, []string) {}, // the log has colors, and does its own escaping
		RunE: func(c *cobra.Command, _ []string) error {
			// With a flag before the command, dropRootInImage has taken the broker for a tool.
			if err := rootfile.Renounce(); err != nil {
				return err
			}
			n := node{process: p, out: c.OutOrStdout(), errOut: c.ErrOrStderr(),
				configure: func(changed ...config.Setting) (config.Options, error) {
					return loadConfig(c.Flags(), p.Environ, changed...)
				}}
			return runServer(c, &n)
		},
	}
	f := c.Flags()
	f.String("config", "", "configuration `FILE` in rabbitmq.conf format")
	f.String("data-dir", config.DefaultDataDir, "store messages and metadata in `DIR`")
	f.StringArray("enable", nil, "enable the comma-separated `PLUGINS` in addition to the configured ones; repeatable")
	f.String("amqp", ":5672", "AMQP 0-9-1 and 1.0 listen address as `HOST:PORT`; overrides listeners.tcp")
	f.String("http", ":15672", "management UI and HTTP API listen address as `HOST:PORT`; port 0 disables it")
	f.String("metrics", "127.0.0.1:15692", "Prometheus metrics listen address as `HOST:PORT`; port 0 disables it")
	f.String("log-level", "info",
		"log `LEVEL`: debug, info, notice, warning, error, critical, alert, emergency or none")
	f.Bool("as-rabbitmq", false,
		"use RabbitMQ's paths (/etc/rabbitmq, /var/lib/rabbitmq) and node name; implied when invoked as "+
			"rabbitmq-server")
	f.Bool("salvage", false, "start on a corrupt data directory and discard unreadable data; copy the directory first")
	f.Bool("testing", false,
		"enable fault injection and the movable clock for integration tests, as "+testingVariable+"=1 does; "+
			"never use it in production")
	f.Bool("detached", false,
		"run in the background and return when the node accepts clients; RabbitMQ's -detached also works")
	f.String("compatibility", "", "RabbitMQ `VERSION` to behave like: 3.10, 3.13 or 4.3 (default 3.13)")
	return c
}

// runServer runs the node and prints the error that ended it. The reader of the output may stall or
// exit: the node never blocks on its output, and ignores SIGPIPE.
func runServer(c *cobra.Command, n *node) error {
	if n.process.Simulate == nil {
		signal.Ignore(syscall.SIGPIPE)
	}
	serve := n.run
	if background, _ := c.Flags().GetBool("detached"); background {
		serve = n.detach
	}
	err := asService(c.Context(), serve)
	if err == nil {
		return nil
	}
	logs.Print(c.ErrOrStderr(), "leveret: "+err.Error()+"\n")
	return &ctl.Exit{Code: 1}
}

// loadConfig loads the configuration from files, the environment and flags. The overrides take
// precedence over all of them.
func loadConfig(flags *pflag.FlagSet, environ []string, overrides ...config.Setting) (config.Options, error) {
	src := config.Sources{Environ: environ, Default: config.Default()}
	src.Default.DataDir = flags.Lookup("data-dir").DefValue
	if isInImage() { // not in 10-defaults.conf, which would override rabbitmq.conf and which a mount can hide
		src.Default.Prometheus.OnAllInterfaces, src.Default.PrivateGuest = true, true
	}
	rabbitPaths, _ := flags.GetBool("as-rabbitmq") // cannot fail for a defined bool flag
	if rabbitPaths {
		asRabbitMQ(&src)
	}
	var errs []error
	flags.Visit(func(f *pflag.Flag) {
		s := config.Setting{Value: f.Value.String(), Origin: "--" + f.Name}
		switch f.Name {
		case "config":
			src.File = s.Value
		case "data-dir":
			s.Key = "data_dir"
		case "enable":
			var err error
			s, err = enableFlag(f.Value.(pflag.SliceValue).GetSlice())
			errs = append(errs, err)
		case "amqp":
			s.Key = config.FlagListener
		case "http":
			errs = append(errs, webFlag(&src, "management", s))
		case "metrics":
			errs = append(errs, webFlag(&src, "prometheus", s))
		case "log-level":
			s.Key = "log.level"
			if s.Value == "warn" { // slog's name for the level
				s.Value = "warning"
			}
		case "compatibility":
			s.Key = "compatibility"
		}
		if s.Value == "" {
			errs = append(errs, fmt.Errorf("%s must not be empty", s.Origin))
		} else if s.Key != "" {
			src.Flags = append(src.Flags, s)
		}
	})
	testing, err := testingMode(flags, environ)
	if err := errors.Join(append(errs, err)...); err != nil {
		return config.Options{}, err
	}
	src.Flags = append(src.Flags, overrides...)
	o, err := config.Load(src)
	o.Salvage, _ = flags.GetBool("salvage") // cannot fail for a defined bool flag
	o.Testing = testing
	if rabbitPaths && o.PIDFile == "" {
		o.PIDFile = defaultPIDFile(o)
	}
	return o, err
}

// enableFlag converts the values of --enable into a setting.
func enableFlag(lists []string) (_ config.Setting, err error) {
	names := config.ResolvePlugins(lists...)
	for _, name := range names {
		if unknown := config.CheckPluginName(name); unknown != nil {
			err = errors.Join(err, fmt.Errorf("--enable: %w", unknown))
		}
	}
	return config.Setting{Key: "enabled_plugins", Value: strings.Join(names, ","), Origin: "--enable"}, err
}

// testingVariable turns testing mode on where flags are hard to pass, as in a container.
const testingVariable = "LEVERET_TESTING"

// testingMode reports whether testing mode is on. The flag takes precedence over the variable.
func testingMode(flags *pflag.FlagSet, environ []string) (on bool, err error) {
	if flags.Changed("testing") {
		return flags.GetBool("testing")
	}
	for _, v := range environ {
		if value, ok := strings.CutPrefix(v, testingVariable+"="); ok && value != "" {
			if on, err = strconv.ParseBool(value); err != nil {
				return false, fmt.Errorf("%s: invalid value %q: expected 1, true, 0 or false", testingVariable, value)
			}
		}
	}
	return on, nil
}

// webFlag converts a HOST:PORT flag into the settings PREFIX.tcp.ip and PREFIX.tcp.port.
func webFlag(src *config.Sources, prefix string, s config.Setting) error {
	host, port, err := net.SplitHostPort(s.Value)
	if err != nil {
		return fmt.Errorf("%s: must be HOST:PORT", s.Origin)
	}
	src.Flags = append(src.Flags, config.Setting{Key: prefix + ".tcp.port", Value: port, Origin: s.Origin})
	if host != "" {
		src.Flags = append(src.Flags, config.Setting{Key: prefix + ".tcp.ip", Value: host, Origin: s.Origin})
	}
	return nil
}
