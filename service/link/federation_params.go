package link

import (
	"encoding/json"
	"math"

	"github.com/leveretmq/leveret/internal/message"
)

// upstream is the parsed definition of a federation upstream.
type upstream struct {
	transfer
	target
	exchange, queue     string // empty means the name of the federated exchange or queue
	consumerTag         string
	maxHops             int64
	expires, messageTTL int64 // in milliseconds; -1 if not set
	queueType           string
	trustUserID         bool
	keepResources       bool
}

// parseUpstream parses the value of a federation-upstream parameter. As in RabbitMQ, a URI without a virtual host
// names the parameter's virtual host.
func parseUpstream(vhost, name string, value json.RawMessage) (*upstream, error) {
	u := &upstream{transfer: defaultTransfer(), consumerTag: "federation-link-" + name, maxHops: 1,
		expires: -1, messageTTL: -1, queueType: "classic"}
	return u, parse(name, value, func(p *params) {
		u.uris = p.uris("uri", vhost)
		u.readOptions(p)
	})
}

// readOptions reads the keys that a member of an upstream set can override.
func (u *upstream) readOptions(p *params) {
	u.transfer.read(p, "prefetch-count")
	p.text(&u.exchange, "exchange")
	p.text(&u.queue, "queue")
	p.text(&u.consumerTag, "consumer-tag")
	p.count(&u.maxHops, math.MaxInt16, "max-hops")
	p.count(&u.expires, maxExactNumber, "expires")
	p.count(&u.messageTTL, maxExactNumber, "message-ttl")
	p.choice(&u.queueType, "queue-type", "classic", "quorum")
	p.flag(&u.trustUserID, "trust-user-id")
	var cleanup string
	if p.choice(&cleanup, "resource-cleanup-mode", "default", "never") {
		u.keepResources = cleanup == "never"
	}
	// These keys tune RabbitMQ's implementation, and have no effect here.
	p.flag(new(bool), "bind-nowait")
	p.choice(new(string), "channel-use-mode", "multiple", "single")
	p.text(new(string), "ha-policy")
}

// setMember is a member of an upstream set.
type setMember struct {
	upstream  string
	overrides message.Table
}

// apply returns the upstream with the member's overrides, which parseUpstreamSet has validated.
func (m setMember) apply(u upstream) *upstream {
	u.readOptions(&params{fields: m.overrides, problems: new([]string)})
	return &u
}

// parseUpstreamSet parses the value of a federation-upstream-set parameter.
func parseUpstreamSet(name string, value json.RawMessage) (members []setMember, err error) {
	v, err := decodeValue(value)
	if err != nil {
		return nil, err
	}
	root := params{problems: new([]string)}
	list, isList := v.(message.Array)
	if t, isTable := v.(message.Table); !isList && (!isTable || len(t) > 0) {
		root.wrong(name, "list", v)
	}
	for _, v := range list {
		root.object(name, v, func(p *params) {
			m := setMember{overrides: p.fields}
			p.require("upstream")
			p.text(&m.upstream, "upstream")
			new(upstream).readOptions(p)
			members = append(members, m)
		})
	}
	return members, root.err()
}
