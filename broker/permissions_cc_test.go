package broker

import (
	"testing"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker/meta"
)

func TestTopicPermissionsCoverCCAndBCC(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	_, err := n.PutTopicPermission(t.Context(), meta.TopicPermission{User: "u", VHost: "v", Exchange: "amq.topic", Write: `^mine\.`})
	n.must(err)
	p := n.client("u", "v").NewPublisher(1, nil)
	defer p.Close()
	publish := func(header, key string) error {
		v, props := viewOf(t, wire.Properties{Flags: wire.FlagHeaders, Headers: wire.Table{{Name: header, Value: wire.Array{key}}}})
		defer p.Flush()
		route := wire.AppendRoute(nil, "amq.topic", "mine.1")
		x, k := wire.SplitRoute(route)
		return p.Publish(&wire.Publish{Exchange: x, RoutingKey: k, Route: route}, props, &v, nil, nil)
	}
	for _, header := range []string{"CC", "BCC"} {
		n.must(publish(header, "mine.2"))
		refused(t, publish(header, "theirs.1"), wire.AccessRefused,
			"write access to topic 'theirs.1' in exchange 'amq.topic' in vhost 'v' refused for user 'u'")
	}
}
