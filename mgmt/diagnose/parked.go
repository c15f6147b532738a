package diagnose

import (
	"fmt"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// parkedTexts explains each reason, and says how to remove it.
var parkedTexts = map[queue.ParkReason]struct{ problem, fix string }{
	queue.ParkedUnroutable: {"the dead-letter exchange is missing, or none of its bindings matches",
		"declare the dead-letter exchange, and bind a queue to it"},
	queue.ParkedTargetFull: {"a target queue is full", "consume from the target queue, or raise its length limit"},
	queue.ParkedCycle:      {"dead-lettering them would form a cycle", "dead-letter them to a queue outside the cycle"},
	queue.ParkedUnreadable: {"their properties cannot be decoded", "check the node's log"},
	queue.ParkedTargetDown: {"the node of a target queue is unreachable", "start that node"},
	queue.ParkedUndeliverable: {"MQTT forbids their delivery: they are too large, or their QoS 2 delivery was interrupted",
		"raise the subscriber's Maximum Packet Size, or check whether it has processed them"},
	queue.ParkedUncopied: {"they have failed, and the history stream has not stored their copies",
		"check the history stream, or set history-stream again"},
	queue.ParkedInvalidDueTime: {"their due time is unparsable or more than ten years ahead",
		"publish the header as ISO 8601 text, a Unix time in seconds or milliseconds, or an AMQP timestamp"},
	queue.ParkedDeliveryLimit: {"they have exceeded the default delivery limit",
		"fix the consumer, or set a dead-letter exchange"},
}

func findParked(d *facts) Finding {
	if d.Parked.Messages == 0 {
		return Finding{}
	}
	return Parked(&broker.ParkedBacklog{VHost: d.vhost, Name: d.name, ParkedStats: d.Parked})
}

// Parked returns the finding for a backlog that is not empty. Its advice is for the most frequent reason.
func Parked(p *broker.ParkedBacklog) Finding {
	var top queue.ParkReason
	var counts []string
	for reason, n := range p.Reasons() {
		if counts = append(counts, fmt.Sprintf("%s: %d", reason, n)); n > p.ByReason[top] {
			top = reason
		}
	}
	t := parkedTexts[top]
	redrive := "; redrive the messages that stay parked with `" + p.Command("redrive_parked") + "`, or delete them"
	if p.IsExchange {
		if redrive = "; or delete the messages"; top == queue.ParkedUnroutable {
			t.problem, t.fix = "they are due, and no binding matches", "bind a queue to the exchange"
		}
	}
	return Finding{"parked_messages", time.Time{},
		fmt.Sprintf("messages are parked because %s (%s; %d bytes)", t.problem, strings.Join(counts, ", "), p.Bytes),
		evidence("parked", p.Messages, "bytes", p.Bytes, "reason", top.String()),
		t.fix + redrive + " with `" + p.Command("purge_parked") + "`", nil}
}
