package links

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// awaitReason waits until the reason in the status of a Leveret's shovel contains want, and returns the status.
func (v *vhost) awaitReason(want string) (status object) {
	v.t.Helper()
	await(v.t, "the shovel's reason", want, func() string {
		all := v.list("shovels")
		if len(all) != 1 || !strings.Contains(fmt.Sprint(all[0]["reason"]), want) {
			return fmt.Sprint(all)
		}
		status = all[0]
		return want
	})
	return status
}

// awaitForwarded waits until a Leveret's shovel has acknowledged n messages at its source.
func (v *vhost) awaitForwarded(n int) {
	v.t.Helper()
	await(v.t, "forwarded messages", any(float64(n)), func() any { return v.list("shovels")[0]["forwarded"] })
}

// testDestinationQueueDeleted covers a case in which RabbitMQ's own shovel loses the messages.
func testDestinationQueueDeleted(t *testing.T, b brokers) {
	for _, queueType := range []string{"classic", "quorum"} {
		t.Run(queueType, func(t *testing.T) {
			from, to := b.leveret.newVHost(t), b.rabbit.newVHost(t)
			from.ch.Declare("src", true, nil)
			from.shovel(from, to, object{"dest-queue-args": object{"x-queue-type": queueType}})
			from.publish(numbered("src", 0, 1)...)
			from.awaitForwarded(1)
			_, err := to.ch.QueueDelete("dest", false, false, false)
			testkit.Check(t, err)

			sent := numbered("src", 1, 201)
			from.publish(sent...)
			from.awaitForwarded(1 + len(sent))
			to.consume("dest").expect(bodies(sent)...)
			from.awaitField("shovels", "link_state", "running")
		})
	}
}

// RabbitMQ does not return a message that one of its CC keys has routed.
func testDestinationQueueDeletedWithCC(t *testing.T, b brokers) {
	from, to := b.leveret.newVHost(t), b.rabbit.newVHost(t)
	from.ch.Declare("src", true, nil)
	to.ch.Declare("copy", true, nil)
	from.shovel(from, to, nil)
	from.awaitField("shovels", "link_state", "running")
	_, err := to.ch.QueueDelete("dest", false, false, false)
	testkit.Check(t, err)

	from.publish(persistent("", "src", "m").withHeaders(message.Table{{Name: "CC", Value: message.Array{"copy"}}}))
	from.awaitForwarded(1)
	to.consume("dest").expect("m")
}

func testWrongPassword(t *testing.T, b brokers) {
	const password, refusal = "not-the-password", "403 ACCESS_REFUSED"
	checkStatus := func(t *testing.T, status object) {
		t.Helper()
		if text := fmt.Sprint(status); !strings.Contains(text, refusal) || strings.Contains(text, password) {
			t.Errorf("the status must contain %q and no password: %s", refusal, text)
		}
	}
	each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
		owner, options := to, object{"src-uri": from.uriAs("guest:" + password)}
		if from.broker == b.leveret {
			owner, options = from, object{"dest-uri": to.uriAs("guest:" + password)}
		}
		owner.shovel(from, to, options)
		checkStatus(t, owner.awaitField("shovels", "link_state", "failed"))
		owner.shovel(from, to, nil)
		owner.awaitField("shovels", "state", "running")
	})
	t.Run("federation", func(t *testing.T) {
		up, down := b.rabbit.newVHost(t), b.leveret.newVHost(t)
		down.declareExchange("direct")
		down.federate(up, nil)
		down.putUpstream(object{"uri": up.uriAs("guest:" + password)})
		checkStatus(t, down.awaitField("federation-links", "status", "error"))
	})
}

// testFullDestination lets the destination reject messages more often than the 20 times for which a quorum queue
// redelivers by default. A shovel that requeued them would lose them.
func testFullDestination(t *testing.T, b brokers) {
	const capacity, rounds = 2, 25
	each(t, b.mixed(), func(t *testing.T, from, to *vhost) {
		t.Parallel()
		from.ch.Declare("src", true, amqp.Table{"x-queue-type": "quorum"})
		to.ch.Declare("dest", true, amqp.Table{"x-max-length": capacity, "x-overflow": "reject-publish"})
		sent := numbered("src", 0, capacity*(rounds+1))
		from.publish(sent...)
		owner := leveretSide(from, to)
		owner.shovel(from, to, nil)
		owner.awaitReason("basic.nack")

		received := map[string]int{}
		for len(received) < len(sent) {
			to.awaitReady("dest", capacity) // the rest of the shovel's messages are rejected
			for range capacity {
				d := to.ch.Pull("dest")
				testkit.Check(t, d.Ack(false))
				received[string(d.Body)]++
				if _, redelivered := d.Headers["x-delivery-count"]; redelivered || received[string(d.Body)] > 1 {
					t.Fatalf("message %s was requeued or duplicated: %v", d.Body, d.Headers)
				}
			}
		}
		owner.awaitForwarded(len(sent))
		owner.awaitField("shovels", "link_state", "running")
	})
}

func testMemoryAlarm(t *testing.T, b brokers) {
	from, deleted, to := b.leveret.newVHost(t), b.leveret.newVHost(t), b.rabbit.newVHost(t)
	from10, to10 := b.leveret.newVHost(t), b.rabbit.newVHost(t)
	to10.ch.Declare("dest", true, nil)
	sent := numbered("src", 0, 3000)
	for i := range sent { // more than the sockets' buffers hold, so that the shovels' writes block
		sent[i].body = fmt.Appendf(nil, "%-10000d", i)
	}
	for _, v := range []*vhost{from, deleted, from10} {
		v.ch.Declare("src", true, nil)
		v.publish(sent...)
	}
	b.rabbit.rabbit.Ctl(t, "set_vm_memory_high_watermark", "absolute", "1MB")
	from.shovel(from, to, nil)
	deleted.shovel(deleted, to, object{"dest-queue": "other"})
	for _, v := range []*vhost{from, deleted} {
		if status := v.awaitReason("low on memory"); status["link_state"] != "blocked" || status["forwarded"] != 0.0 {
			t.Errorf("status during the alarm: %v", status)
		}
	}

	from10.shovel(from10, to10, with10(nil, to10, nil))
	from10.awaitField("shovels", "link_state", "blocked")

	// A blocked shovel can be deleted, and requeues its messages.
	deleted.delete("parameters/shovel", "s")
	deleted.awaitReady("src", len(sent))

	b.rabbit.rabbit.Ctl(t, "set_vm_memory_high_watermark", "0.6")
	to.consume("dest").expectAtLeastOnce(sent)
	from.awaitForwarded(len(sent))
	from.awaitField("shovels", "link_state", "running")
	from10.awaitForwarded(len(sent))
	to10.awaitReady("dest", len(sent))
}

// testExpiringQueueIsReplaced depends on the text of RabbitMQ's refusal, and on its server properties.
func testExpiringQueueIsReplaced(t *testing.T, b brokers) {
	from, to := b.rabbit.newVHost(t), b.leveret.newVHost(t)
	for _, args := range []object{{"x-queue-type": "quorum", "x-expires": 3600000}, {"x-queue-type": "quorum"}} {
		to.shovel(from, to, object{"src-queue": nil, "src-exchange": "amq.fanout", "src-queue-args": args})
		to.awaitField("shovels", "link_state", "running")
	}
	await(t, "that only the replacement exists", true, func() bool {
		all := from.list("queues")
		return len(all) == 1 && strings.HasSuffix(all[0]["name"].(string), " 2")
	})
	from.publish(persistent("amq.fanout", "", "m"))
	to.consume("dest").expect("m")
}

// testStreamResumes checks that RabbitMQ delivers a message identically each time, or the shovel would start over.
func testStreamResumes(t *testing.T, b brokers) {
	for _, keys := range []object{nil, {"src-protocol": "amqp10", "src-queue": nil, "src-address": "/queues/src"}} {
		from, to := b.rabbit.newVHost(t), b.leveret.newVHost(t)
		from.ch.Declare("src", true, amqp.Table{"x-queue-type": "stream"})
		to.ch.Declare("dest", true, nil)
		received := to.consume("dest")
		for i := range 2 {
			to.shovel(from, to, keys)
			to.awaitForwarded(0)
			to.awaitField("shovels", "link_state", "running")
			sent := numbered("src", 5*i, 5*i+5)
			from.publish(sent...)
			received.expect(bodies(sent)...)
			to.awaitForwarded(len(sent))
		}
	}
}
