package broker

import (
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

func TestTopicPermissionsCoverCCAndBCC(t *testing.T) {
	n := newNode(t)
	n.vhost("v")
	n.user("u", "v")
	_, err := n.Users.PutTopicPermission(t.Context(),
		meta.TopicPermission{User: "u", VHost: "v", Exchange: "amq.topic", Write: `^mine\.`})
	n.must(err)
	p := n.client("u", "v").NewPublisher(1, nil)
	defer p.Close()
	publish := func(header, key string) error {
		v, props := viewOf(t, message.Properties{
			Flags: message.FlagHeaders, Headers: message.Table{{Name: header, Value: message.Array{key}}},
		})
		defer p.Flush()
		route := message.AppendRoute(nil, "amq.topic", "mine.1")
		x, k := message.SplitRoute(route)
		return p.Publish(&message.Publish{Exchange: x, RoutingKey: k, Route: route}, props, &v, nil, nil)
	}
	for _, header := range []string{"CC", "BCC"} {
		n.must(publish(header, "mine.2"))
		expectAMQPError(t, publish(header, "theirs.1"), message.AccessRefused,
			"write access to topic 'theirs.1' in exchange 'amq.topic' in vhost 'v' refused for user 'u'")
	}
}
