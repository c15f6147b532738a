package ctl

import (
	"context"
	"errors"
	"net"
	"net/url"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// NodeAPI is the management API of a node, for commands outside this package. It finds the node as the tools do.
type NodeAPI struct{ r *run }

// NewNodeAPI adds the flags that select a node to c. Call Open after they are parsed.
func NewNodeAPI(c *cobra.Command, find func(asRabbitMQ bool) NodeLocation) *NodeAPI {
	r := &run{settings: settings{find: find}, cmd: c, command: &command{use: c.Use},
		tool: &tool{name: "leveret", program: "leveret"}}
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	r.flags(all)
	for _, name := range []string{"node", "erlang-cookie", "as-rabbitmq"} {
		c.Flags().AddFlag(all.Lookup(name))
	}
	r.Flags(c.Flags())
	return &NodeAPI{r}
}

// Open selects the node. The caller must call Close if it succeeds.
func (n *NodeAPI) Open() error {
	r := n.r
	r.out, r.errOut, r.in = r.cmd.OutOrStdout(), r.cmd.ErrOrStderr(), r.cmd.InOrStdin()
	return r.openClient()
}

// Close closes the idle connections.
func (n *NodeAPI) Close() { n.r.closeClient() }

// User returns the name of the user who logs in, or "" if the node needs no login.
func (n *NodeAPI) User() string { return n.r.api.User.Username() }

// Host returns the host through which the node is reached, or "" for the control socket.
func (n *NodeAPI) Host() string {
	if n.r.remote != nil {
		host, _, _ := net.SplitHostPort(n.r.remote.Addresses[0]) // the address is canonical
		return host
	}
	u, _ := url.Parse(n.r.URI) // Open has validated it
	return u.Hostname()
}

// Call is api.Client.Call for the selected node. The error's text is one sentence, without advice.
func (n *NodeAPI) Call(ctx context.Context, method, path string, body any) ([]byte, error) {
	return n.r.classify(n.r.api.Call(ctx, method, path, body))
}

// Explain returns the tools' report, with advice, if err says that the node does not respond. It returns other errors
// unchanged.
func (n *NodeAPI) Explain(err error) error {
	if e, ok := errors.AsType[*unreachableError](err); ok && n.r.URI == "" && !e.isStarting() {
		return n.r.unreachableExit(e)
	}
	return err
}
