package program

import (
	"cmp"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/cluster"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

// controlSocket returns the path of the Unix socket for the command-line tools.
func controlSocket(o config.Options) string { return filepath.Join(o.DataDir, "ctl.sock") }

// nodeName returns the configured node name, or leveret@HOSTNAME if none is set.
func nodeName(o config.Options) string {
	host, err := os.Hostname()
	if err != nil {
		host = "localhost"
	}
	return cmp.Or(o.NodeName, "leveret@"+host)
}

// locateNode tells the CLI tools where to find the node that this environment configures. It
// ignores configuration errors, which the server and the doctor report.
func (p Process) locateNode(asRabbit bool) ctl.NodeLocation { return p.locateWithConfig("", asRabbit) }

func (p Process) locateWithConfig(file string, asRabbit bool) ctl.NodeLocation {
	o, _ := p.loadWithoutFlags(file, asRabbit)
	return ctl.NodeLocation{Socket: controlSocket(o), Node: nodeName(o), Port: amqpPort(o), Environ: p.Environ,
		Secret: string(o.Cluster.Secret), TLS: o.Peers.TLS.Config,
		Plugins:    o.PluginSources,
		Target:     func(node string) cluster.Target { return targetNode(o, node) },
		WithConfig: func(file string) ctl.NodeLocation { return p.locateWithConfig(file, asRabbit) },
		Config: func(file string, asRabbit bool, plugins []string) ctl.Config {
			o, err := p.loadWithoutFlags(file, asRabbit, plugins...)
			o.CheckRevocationLists()
			return ctl.Config{Err: err, Warnings: o.ActionableWarnings(), Problems: o.Problems, Node: nodeName(o),
				Stores: o.ObjectStores}
		}}
}

// amqpPort returns the port of the first AMQP listener, or 0.
func amqpPort(o config.Options) int {
	_, service, _ := net.SplitHostPort(cmp.Or(slices.Concat(o.Listen.TCP, o.Listen.TLS)...))
	port, _ := strconv.Atoi(service)
	return port
}

// targetNode resolves NAME@HOST or HOST, each with an optional port. The result has no addresses if
// node is invalid.
func targetNode(o config.Options, node string) cluster.Target {
	t := cluster.Target{Addresses: o.NodeAddresses(node)}
	if name, rest, named := strings.Cut(node, "@"); named {
		if host, _, err := net.SplitHostPort(rest); err == nil {
			rest = host
		}
		t.Name = name + "@" + rest
	}
	return t
}

// loadWithoutFlags loads the configuration that a node started without flags would use. An empty
// file selects the default configuration file. enable has the effect of --enable.
func (p Process) loadWithoutFlags(file string, asRabbit bool, enable ...string) (config.Options, error) {
	src := config.Sources{File: file, Environ: p.Environ, Default: config.Default()}
	src.Default.DataDir = "data"
	if asRabbit {
		asRabbitMQ(&src)
	}
	if len(enable) > 0 {
		src.Flags = append(src.Flags,
			config.Setting{Key: "enabled_plugins", Value: strings.Join(enable, ","), Origin: "the running node"})
	}
	return config.Load(src)
}
