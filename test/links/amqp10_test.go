package links

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness/raw10"
)

// uri10 returns the URI for AMQP 1.0, in which RabbitMQ accepts no path.
func (v *vhost) uri10() string {
	return "amqp://guest:guest@" + v.broker.amqp + "?hostname=vhost:" + v.name
}

// with10 returns the options of vhost.shovel for AMQP 1.0 at the source and the destination, either of which may be
// nil.
func with10(from, to *vhost, more object) object {
	options := object{}
	for end, v := range map[string]*vhost{"src": from, "dest": to} {
		if v != nil {
			maps.Copy(options, object{end + "-protocol": "amqp10", end + "-uri": v.uri10(), end + "-queue": nil,
				end + "-address": "/queues/" + end})
		}
	}
	maps.Copy(options, more)
	return options
}

// remote10 is with10 for the end that is not on Leveret.
func remote10(from, to *vhost, more object) object {
	if leveretSide(from, to) == from {
		return with10(nil, to, more)
	}
	return with10(from, nil, more)
}

// testAMQP10KeepsTheBareMessage also runs RabbitMQ's shovel against Leveret.
func testAMQP10KeepsTheBareMessage(t *testing.T, b brokers) {
	sent := raw10.BareMessages()
	eachSide(t, b, nil, func(t *testing.T, from, to, owner *vhost) {
		move := func(options object) {
			raw10.Send(t, from.uri10(), "/queues/src", sent...)
			owner.shovel(from, to, options)
			raw10.ExpectBare(t, to.uri10(), "/queues/dest", sent)
		}
		if owner.broker.rabbit != nil { // with src-delete-after, it can end before it has settled the last message
			move(with10(from, to, nil))
			await(t, "messages in src", "0", func() string { return fmt.Sprint(from.list("queues")[0]["messages"]) })
			return
		}
		once := object{"src-delete-after": len(sent)}
		for _, options := range []object{with10(from, to, once), remote10(from, to, once)} {
			move(options)
			await(t, "shovels", 0, func() int { return len(owner.list("parameters/shovel")) })
			from.awaitReady("src", 0)
		}
	})
}

func testAMQP10HeadersMatchRabbitMQ(t *testing.T, b brokers) {
	flags := object{"dest-add-forward-headers": true, "dest-add-timestamp-header": true}
	compare(t, b, func(t *testing.T, from, to *vhost) string {
		from.ch.Declare("src", true, nil)
		to.ch.Declare("dest", true, nil)
		from.publish(persistent("", "src", "m"))
		from.shovel(from, to, with10(nil, to, flags))
		var lines []string
		m := raw10.Receive(t, to.uri10(), "/queues/dest", 1)[0]
		for e := m.MessageAnnotations.Elements(); e.Len() > 0; {
			key, v := e.Next(), e.Next()
			lines = append(lines, fmt.Sprintf("%s: type %d, %q, %d digits", key.Bytes(), v.Type(),
				strings.Replace(string(v.Bytes()), from.broker.name, "OWNER", 1), len(fmt.Sprint(v.Int()))))
		}
		slices.Sort(lines)
		status := from.awaitField("shovels", "dest_address", "/queues/dest")
		return fmt.Sprintln(strings.Join(lines, "\n"), m.Data, status["dest_protocol"])
	})
}

func testAMQP10MovesABacklog(t *testing.T, b brokers) {
	each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
		from.ch.Declare("src", true, amqp.Table{"x-queue-type": "quorum"})
		to.ch.Declare("dest", true, amqp.Table{"x-queue-type": "quorum"})
		sent := numbered("src", 0, 3000) // more than the link credit and the session window
		sent[len(sent)-1].body = make([]byte, 9<<20)
		from.publish(sent...)
		owner := leveretSide(from, to)
		owner.shovel(from, to, remote10(from, to, nil))
		owner.awaitForwarded(len(sent))
		to.consume("dest").expect(bodies(sent)...)
		owner.delete("parameters/shovel", "s")
		from.awaitReady("src", 0)
	})
}

func testAMQP10RefusalsLoseNothing(t *testing.T, b brokers) {
	from, to := b.leveret.newVHost(t), b.rabbit.newVHost(t)
	from.ch.Declare("src", true, amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
	from.shovel(from, to, with10(nil, to, object{"dest-uri": strings.Replace(to.uri10(), ":guest", ":wrong", 1)}))
	from.awaitReason("login refused")
	from.shovel(from, to, with10(nil, to, object{"dest-address": "/exchanges/amq.direct/k"}))
	from.awaitField("shovels", "link_state", "running")
	sent := numbered("src", 0, 5)
	from.publish(sent...)
	from.awaitReason("cannot route a message")
	to.ch.Declare("full", true, amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	to.ch.Bind("full", "k", "amq.direct")
	from.awaitReason("rejected a message")
	testkit.Check(t, to.ch.QueueUnbind("full", "k", "amq.direct", nil))
	to.ch.Declare("dest", true, nil)
	to.ch.Bind("dest", "k", "amq.direct")
	from.awaitForwarded(len(sent))
	to.awaitReady("dest", len(sent))

	from.shovel(from, to, with10(nil, to, nil))
	from.awaitField("shovels", "dest_address", "/queues/dest")
	from.awaitField("shovels", "link_state", "running")
	_, err := to.ch.QueueDelete("dest", false, false, false)
	testkit.Check(t, err)
	from.publish(sent...)
	from.awaitReason("amqp:not-found")
	to.ch.Declare("dest", true, nil)
	to.consume("dest").expect(bodies(sent)...)
}
