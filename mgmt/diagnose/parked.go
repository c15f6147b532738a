package diagnose

import (
	"fmt"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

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
	f := New("parked_messages", "parked", p.Messages, "bytes", p.Bytes, "reason", top.String(), "reasons", counts,
		"purge_command", p.Command("purge_parked")).As(top.String())
	f.Messages = p.Messages // so that the largest backlog stands for a group
	if !p.IsExchange {
		f.Evidence["redrive_command"] = p.Command("redrive_parked")
	} else if top == queue.ParkedUnroutable {
		return f.As("unbound")
	}
	return f
}
