package config

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// distribution holds RabbitMQ's settings for the inter-node port. An invalid port causes only a warning.
type distribution struct{ port, ip Setting }

const interfaceKey = "distribution.listener.interface"

// keys returns the distribution.listener keys. Leveret needs one port, and uses the first of the range.
func (d *distribution) keys() []key {
	keep := func(at *Setting) setter { return func(s Setting) error { *at = s; return nil } }
	return []key{
		{name: "distribution.listener.port_range.min", set: keep(&d.port)},
		{name: interfaceKey, set: keep(&d.ip)},
	}
}

// distPortOffset is the distance between RABBITMQ_NODE_PORT and RabbitMQ's default inter-node port.
const distPortOffset = 20000

// finishPort sets Cluster.DefaultListen. Nodes that find each other through peer discovery must use
// the same port, so for them the port does not follow RABBITMQ_NODE_PORT.
func (l *loader) finishPort(hasPeers bool) {
	c, d := &l.options.Cluster, &l.options.Peers.distribution
	port, ip := ClusterPort, "::"
	if c.Listen != "" { // it takes precedence
		if host, _, _ := net.SplitHostPort(c.Listen); host == ip && d.ip.Value != "" {
			l.warn("distribution.listener.interface is ignored: cluster.listen takes precedence; write it as IP:PORT")
		}
		c.DefaultListen = net.JoinHostPort(ip, port)
		return
	}
	if n, ok := parsePort(l.environ["NODE_PORT"]); ok && !hasPeers && n+distPortOffset <= 65535 {
		port = strconv.Itoa(n + distPortOffset)
	}
	for _, s := range []Setting{{Key: "environment variable RABBITMQ_DIST_PORT", Value: l.environ["DIST_PORT"]},
		d.port} {
		if n, ok := parsePort(s.Value); ok {
			port = strconv.Itoa(n)
		} else if s.Value != "" {
			l.warn("%s is ignored: %q is not a port from 1 to 65535", s.Key, s.Value)
		}
	}
	if s := d.ip; s.Key != "" {
		if _, err := netip.ParseAddr(s.Value); err == nil || s.Value == "localhost" {
			ip = s.Value
		} else {
			l.unprotected(interNodePort, s.Origin, s.Key+" is ignored: "+strconv.Quote(s.Value)+" is not an IP address",
				"correct it, or set cluster.listen")
		}
	}
	c.DefaultListen = net.JoinHostPort(ip, port)
}

func parsePort(text string) (int, bool) {
	n, err := strconv.ParseUint(text, 10, 16)
	return int(n), err == nil && n != 0
}

// ownPort returns the configured inter-node port.
func (o *Options) ownPort() string {
	c := &o.Cluster
	_, port, _ := net.SplitHostPort(cmp.Or(c.Listen, c.DefaultListen)) // empty if the configuration is invalid
	return cmp.Or(port, ClusterPort)
}

// PeerPort returns the port of nodes that peer discovery finds.
func (o *Options) PeerPort() string {
	_, port, _ := net.SplitHostPort(o.Cluster.DefaultListen) // empty if the configuration is invalid
	return cmp.Or(port, ClusterPort)
}

// usePeerPort replaces the default port in the seeds, because all nodes are assumed to share
// the distribution settings.
func (o *Options) usePeerPort() {
	for i, seed := range o.Cluster.Seeds {
		if host, port, _ := net.SplitHostPort(seed); port == ClusterPort { // seeds are canonical
			o.Cluster.Seeds[i] = net.JoinHostPort(host, o.PeerPort())
		}
	}
}

// NodeAddresses returns the addresses at which the node with the given name may listen, or nil if the
// name is invalid. Leveret has no port mapper, so a name without a port stands for the default port
// and for this node's own port.
func (o *Options) NodeAddresses(node string) []string {
	address, ok := NodeAddress(node)
	if !ok {
		return nil
	}
	host, _, _ := net.SplitHostPort(address) // the address is canonical
	if _, _, err := net.SplitHostPort(node[strings.IndexByte(node, '@')+1:]); err == nil || o.ownPort() == "0" {
		return []string{address}
	}
	return slices.Compact([]string{address, net.JoinHostPort(host, o.ownPort())})
}
