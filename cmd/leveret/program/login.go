package program

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/server"
)

// loginCommand returns `leveret config login`.
func loginCommand() *cobra.Command {
	var src config.Sources
	var vhost string
	var rabbitPaths bool
	c := &cobra.Command{
		Use:   "login USER",
		Short: "Test a login against the configured authentication backends",
		Long: `Test a login with the configuration that "leveret server" would read, and print
the response of each authentication backend. The password or token is read from
standard input.

External backends (HTTP, LDAP, OAuth 2) are contacted. No node has to be running,
and no node is changed.`,
		Example: "  leveret config login alice --config rabbitmq.conf --vhost orders",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			src.Environ, src.Default = os.Environ(), config.Default()
			src.Default.DataDir = config.DefaultDataDir
			if rabbitPaths {
				asRabbitMQ(&src)
			}
			o, err := config.Load(src)
			if err != nil {
				return err
			}
			fmt.Fprint(c.ErrOrStderr(), "Password: ")
			password, err := ctl.ReadSecret(c.InOrStdin())
			if err != nil && err != io.EOF {
				return err
			}
			out := c.OutOrStdout()
			name, tags, err := server.TryLogin(c.Context(), o.ServerOptions(),
				server.LoginTrial{User: args[0], Password: strings.TrimRight(password, "\r\n"), VHost: vhost,
					Answered: func(backend string, err error) {
						if err == nil {
							fmt.Fprintf(out, "%s: login accepted\n", backend)
						} else {
							fmt.Fprintf(out, "%s: %v\n", backend, err)
						}
					}})
			if name == "" {
				return fmt.Errorf("login refused for user %s", args[0])
			}
			fmt.Fprintf(out, "user: %s\ntags: %s\n", name, strings.Join(tags, " "))
			if err != nil {
				return fmt.Errorf("user %s is denied access to virtual host %s: %w", name, vhost, err)
			}
			fmt.Fprintf(out, "virtual host %s: allowed\n", vhost)
			return nil
		},
	}
	c.Flags().StringVar(&src.File, "config", "", "configuration `FILE` in rabbitmq.conf format")
	c.Flags().StringVar(&vhost, "vhost", "/", "virtual host to check access to")
	c.Flags().BoolVar(&rabbitPaths, "as-rabbitmq", false,
		"read the configuration from /etc/rabbitmq, as rabbitmq-server does")
	return c
}
