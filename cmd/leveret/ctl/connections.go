package ctl

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

func connectionCommands() []command {
	return []command{
		{
			use:     "close_connection NAME REASON",
			short:   "Close a connection",
			long:    "NAME is the name or pid column of list_connections. The client receives REASON.",
			example: "close_connection '10.0.0.7:51234 -> 10.0.0.1:5672' maintenance",
			do:      closeConnection,
		},
		{
			use:     "close_all_connections REASON",
			short:   "Close all connections in a virtual host, or in all virtual hosts with --global",
			example: "close_all_connections maintenance --vhost shop",
			flags:   closeAll,
		},
		{
			use:     "close_all_user_connections USER REASON",
			short:   "Close all connections of a user",
			example: "close_all_user_connections alice 'password changed'",
			flags:   closeAllOfUser,
		},
	}
}

// closeLimits holds the flags of the commands that close many connections.
type closeLimits struct{ count, delayMillis int }

func closeFlags(f *pflag.FlagSet) *closeLimits {
	l := &closeLimits{}
	f.IntVar(&l.count, "limit", 0, "maximum number of connections to close; 0 means all")
	f.IntVar(&l.delayMillis, "per-connection-delay", 0, "milliseconds to wait after closing each connection")
	unitflag.Integers(f, units.Milliseconds, "per-connection-delay")
	return l
}

// close closes the named connection, and reports whether it existed.
func (r *run) close(name, reason string) (bool, error) {
	req, err := r.api.NewRequest(context.Background(), http.MethodDelete, "/api/"+api.Path("connections", name), nil)
	if err != nil {
		return false, err
	}
	req.Header.Set("X-Reason", stripControl(reason))
	_, err = r.classify(r.api.Do(req))
	if api.HasStatus(err, http.StatusNotFound) {
		return false, nil
	}
	return err == nil, err
}

func closeConnection(r *run) error {
	r.banner("Closing connection %s, reason: %s...", r.args[0], r.args[1])
	_, err := r.close(r.args[0], r.args[1]) // as in RabbitMQ, an unknown name is not an error
	return err
}

func closeAll(f *pflag.FlagSet) action {
	global, limits := globalFlag(f), closeFlags(f)
	return func(r *run) error {
		reason := r.args[0]
		all, incomplete, err := r.connectionsToClose()
		if err != nil {
			return err
		}
		if *global {
			r.banner("Closing all connections to node %s (across all vhosts), reason: %s...", r.nodeName(), reason)
		} else {
			r.banner("Closing all connections in vhost %s, reason: %s...", r.vhost, reason)
		}
		all = slices.DeleteFunc(all, func(c api.ConnectionStatus) bool { return !*global && c.VHost != r.vhost })
		closed, err := limits.close(r, all, reason)
		if err == nil {
			r.printResult(fmt.Sprintf("Closed %d connections", closed))
		}
		return cmp.Or(err, incomplete)
	}
}

// connectionsToClose lists the connections of the reachable nodes. incomplete names the other
// nodes; a command fails with it after it has closed what it can.
func (r *run) connectionsToClose() (all []api.ConnectionStatus, incomplete, err error) {
	const list = "connections?columns=name,vhost,user"
	if err = r.get(list+"&all_nodes=true", &all); api.HasStatus(err, http.StatusServiceUnavailable) {
		incomplete = err
		err = r.get(list, &all)
	}
	return all, incomplete, err
}

func closeAllOfUser(f *pflag.FlagSet) action {
	limits := closeFlags(f)
	return func(r *run) error {
		r.banner("Closing connections of user %s, reason: %s...", r.args[0], r.args[1])
		all, incomplete, err := r.connectionsToClose()
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(c api.ConnectionStatus) bool { return c.User != r.args[0] })
		_, err = limits.close(r, all, r.args[1])
		return cmp.Or(err, incomplete)
	}
}

// close closes connections, and returns how many it closed.
func (l *closeLimits) close(r *run, all []api.ConnectionStatus, reason string) (closed int, _ error) {
	var unreachable error
	for _, c := range all {
		if l.count > 0 && closed == l.count {
			break
		}
		found, err := r.close(c.Name, reason)
		if api.HasStatus(err, http.StatusServiceUnavailable) { // the other connections may be on reachable nodes
			unreachable = err
		} else if err != nil {
			return closed, err
		}
		if found {
			closed++
			time.Sleep(time.Duration(max(l.delayMillis, 0)) * time.Millisecond)
		}
	}
	return closed, unreachable
}

// stripControl replaces control characters with spaces, because HTTP headers cannot contain them.
func stripControl(reason string) string {
	return strings.Map(func(c rune) rune {
		if c < ' ' || c == 0x7f {
			return ' '
		}
		return c
	}, reason)
}
