package exchange

import "github.com/leveretmq/leveret/internal/message"

// FederationUpstream is the type of the internal exchange that a federation link declares on its upstream. It is a
// fanout exchange that drops the messages that the downstream would drop. Types does not list it, because only
// links may use it.
const FederationUpstream = "x-federation-upstream"

// ReceivedFromHeader lists the upstreams that a federated message has come through, newest first.
const ReceivedFromHeader = "x-received-from"

// HopLimit decides which messages a federation link forwards.
type HopLimit struct {
	MaxHops        int64
	Cluster, VHost string // the downstream
}

// Allows reports whether a message has made fewer than MaxHops hops, and has not come through the downstream.
// headers is encoded as in Message.
func (l HopLimit) Allows(headers []byte) bool {
	var hops message.Array
	_ = message.ScanTable(headers, func(name []byte, typ byte, value []byte) bool {
		if string(name) != ReceivedFromHeader {
			return true
		}
		if t, err := message.ParseFields(append([]byte{1, 'k', typ}, value...)); err == nil {
			hops, _ = t[0].Value.(message.Array)
		}
		return false
	})
	return hops == nil || int64(len(hops)) < l.MaxHops && !HasVisited(hops, l.Cluster, l.VHost)
}

// HasVisited reports whether the hops of a message or a binding include a virtual host of a cluster.
func HasVisited(hops message.Array, cluster, vhost string) bool {
	for _, hop := range hops {
		t, _ := hop.(message.Table)
		if stringArgument(t, "cluster-name") == cluster && stringArgument(t, "vhost") == vhost {
			return true
		}
	}
	return false
}

func stringArgument(t message.Table, name string) string {
	v, _ := t.Get(name)
	s, _ := v.(string)
	return s
}

// federationUpstream is the Router of FederationUpstream.
type federationUpstream struct {
	Router
	limit HopLimit
}

func newFederationUpstream(args message.Table) Router {
	limit := HopLimit{MaxHops: 1, Cluster: stringArgument(args, "x-downstream-name"),
		VHost: stringArgument(args, "x-downstream-vhost")}
	v, _ := args.Get("x-max-hops")
	if n, ok := message.Int(v); ok {
		limit.MaxHops = n
	}
	return federationUpstream{fanout{}, limit}
}

func (f federationUpstream) Bind(b Binding) Router {
	return federationUpstream{f.Router.Bind(b), f.limit}
}
func (f federationUpstream) Unbind(b Binding) Router {
	return federationUpstream{f.Router.Unbind(b), f.limit}
}
func (f federationUpstream) KeyOnly() bool { return false }

func (f federationUpstream) Route(m Message, out []Dest) []Dest {
	if !f.limit.Allows(m.Headers) {
		return out
	}
	return f.Router.Route(m, out)
}
