package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"
)

const configHelp = `Check configuration files without starting a node.

Settings are read from these sources. Later sources override earlier ones:

  1. the defaults
  2. RABBITMQ_NODE_PORT and RABBITMQ_NODE_IP_ADDRESS
  3. the configuration file (--config or RABBITMQ_CONFIG_FILE); if no file is
     named at all, leveret.conf in the binary's directory
  4. the files in conf.d, in alphabetical order (RABBITMQ_CONFIG_FILES)
  5. advanced.config (RABBITMQ_ADVANCED_CONFIG_FILE)
  6. all other RABBITMQ_* environment variables
  7. the LEVERET_* environment variables
  8. the flags of "leveret server"

Every key has a variable: LEVERET_ and the key in capitals, with two underscores
for each dot and three for a hyphen. For example, LEVERET_KAFKA__ADVERTISED_HOST
sets kafka.advertised_host.`

// Command returns `leveret config`. asRabbitMQ switches the sources to RabbitMQ's paths. try
// returns any error that Load cannot detect but that would prevent a node from starting.
func Command(asRabbitMQ func(*Sources), try func(context.Context, Options) error) *cobra.Command {
	c := &cobra.Command{Use: "config", Short: "Check configuration files", Long: configHelp}
	var rabbitPaths bool
	var file string
	checking := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Validate the configuration and list the settings that are ignored",
		Long: `Validate the configuration that "leveret server" would read, including the
certificates, keys and definitions that it refers to. FILE overrides the file
that RABBITMQ_CONFIG_FILE names.

Warnings and errors go to standard output. The exit code is 1 if a node would
refuse to start, or would keep a listener closed because a setting is misspelled
or cannot be applied, or if a revocation list is unusable. Otherwise it is 0.`,
		Example: "  leveret config check /etc/leveret/leveret.conf",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			src := Sources{File: file, Environ: os.Environ(), Default: Default()}
			src.Default.DataDir = DefaultDataDir
			if rabbitPaths {
				asRabbitMQ(&src)
			}
			if len(args) == 1 {
				if file != "" {
					return errors.New("give the configuration file either as an argument or with --config, not both")
				}
				src.File = args[0]
			}
			o, err := Load(src)
			if err == nil {
				err = try(c.Context(), o)
				o.CheckRevocationLists()
			}
			return report(o, err, c.OutOrStdout())
		},
	}
	checking.Flags().StringVar(&file, "config", "", "configuration `FILE` to check, instead of the argument")
	checking.Flags().BoolVar(&rabbitPaths, "as-rabbitmq", false,
		"read the configuration from /etc/rabbitmq, as rabbitmq-server does")
	c.AddCommand(checking)
	return c
}

// report prints the warnings, the files that were read and the verdict.
func report(o Options, err error, out io.Writer) error {
	for _, w := range o.Warnings {
		fmt.Fprintln(out, "warning:", w)
	}
	for _, p := range o.Problems {
		fmt.Fprintln(out, "error:", p)
	}
	for _, file := range o.Files {
		fmt.Fprintln(out, "read:", file)
	}
	for _, name := range o.keyVariables {
		fmt.Fprintln(out, "read:", variableOrigin+name)
	}
	for _, text := range o.PluginSources.Notices() {
		fmt.Fprintln(out, "note:", text)
	}
	if err != nil {
		fmt.Fprintln(out, err)
		return errors.New("the configuration is invalid")
	}
	if len(o.Problems) > 0 {
		fmt.Fprintln(out, "a node would start, but it would log the errors above and fail `leveret doctor`")
		if o.unprotected {
			return errors.New("a setting that restricts access is misspelled or cannot be applied")
		}
		return nil
	}
	fmt.Fprintln(out, "the configuration is valid")
	return nil
}
