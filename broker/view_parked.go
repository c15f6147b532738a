package broker

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/queue"
)

// ParkedBacklog counts the parked messages of a queue, or of an exchange that delays messages.
type ParkedBacklog struct {
	VHost, Name string
	IsExchange  bool
	queue.ParkedStats
}

// ParkedBacklogs returns the backlogs that this node hosts or leads, sorted by name. It visits no other queues.
func (vw *Views) ParkedBacklogs() (all []ParkedBacklog) {
	for _, q := range vw.parking.Queues() {
		o, owner := q.Options(), q.ID()
		if ls := leaderSchedulerOf(q); ls != nil && ls.state.kind == delayedState {
			owner = ls.state.exchange
		} else if ls != nil && ls.state.kind != "" { // publishes on their way through a deduplication exchange
			continue
		}
		backlog := ParkedBacklog{VHost: o.VHost, Name: o.Name, ParkedStats: q.Stats().Parked}
		vw.mu.RLock()
		if x := vw.exchangesByID[owner]; x != nil {
			backlog.Name, backlog.IsExchange = x.def.Name, true
		}
		vw.mu.RUnlock()
		if backlog.Messages > 0 {
			all = append(all, backlog)
		}
	}
	slices.SortFunc(all, compareBacklogs)
	for i := len(all) - 1; i > 0; i-- { // an exchange has two queues while its messages move to the replicated one
		if compareBacklogs(all[i-1], all[i]) == 0 {
			all[i-1].Add(&all[i].ParkedStats)
			all = slices.Delete(all, i, i+1)
		}
	}
	return all
}

func compareBacklogs(x, y ParkedBacklog) int {
	return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Name, y.Name), cmp.Compare(x.kind(), y.kind()))
}

func (p *ParkedBacklog) kind() string {
	if p.IsExchange {
		return "exchange"
	}
	return "queue"
}

// Command returns a command of `leveret ctl` for the backlog, such as purge_parked.
func (p *ParkedBacklog) Command(name string) string {
	if p.IsExchange {
		return ctlCommand(name+" --exchange", p.VHost, cmp.Or(p.Name, "amq.default"))
	}
	return ctlCommand(name, p.VHost, p.Name)
}

// DeleteQueueCommand returns the command that deletes a queue.
func DeleteQueueCommand(vhost, name string) string { return ctlCommand("delete_queue", vhost, name) }

// ctlCommand returns a command line that is safe to paste into a shell, whatever a client has named the object.
func ctlCommand(command, vhost, name string) string {
	words := []string{"leveret ctl", command}
	if vhost != "/" {
		words = append(words, "--vhost", quote.Shell(vhost))
	}
	return strings.Join(append(words, quote.Operand(name)), " ")
}

// IdleBacklog is a backlog that no consumer will shrink: parked messages, or those of an MQTT client that is offline.
type IdleBacklog struct {
	VHost, Text string
	Messages    int
	Bytes       int64  // total size of their bodies
	Command     string // deletes the messages
}

// maxIdleBacklogs is how many of each kind IdleBacklogs returns.
const maxIdleBacklogs = 3

// IdleBacklogs returns the largest parked backlogs that this node hosts or leads, and then its largest MQTT sessions
// without a client. It locks the queue of every session, so it is meant for a disk alarm.
func (vw *Views) IdleBacklogs() []IdleBacklog {
	var parked, sessions []IdleBacklog
	for _, p := range vw.ParkedBacklogs() {
		parked = append(parked, IdleBacklog{p.VHost, fmt.Sprintf("the parked messages of %s %q", p.kind(), p.Name),
			p.Messages, p.Bytes, p.Command("purge_parked")})
	}
	for _, r := range vw.LocalQueueRefs(func(string) bool { return true }) {
		q := r.q.localQueue()
		if q == nil {
			continue
		}
		if o := q.Options(); IsMQTTSession(o.Name) {
			if s := q.Stats(); s.Consumers == 0 && s.Ready > 0 {
				sessions = append(sessions, IdleBacklog{o.VHost, fmt.Sprintf("the offline MQTT session in queue %q", o.Name),
					s.Ready, s.ReadyBytes, DeleteQueueCommand(o.VHost, o.Name)})
			}
		}
	}
	largest := func(all []IdleBacklog) []IdleBacklog {
		slices.SortStableFunc(all, func(x, y IdleBacklog) int {
			return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(y.Messages, x.Messages))
		})
		return all[:min(len(all), maxIdleBacklogs)]
	}
	return slices.Concat(largest(parked), largest(sessions))
}

// logIdleBacklogs tells the operator what can be deleted to clear the disk alarm. It does not block.
func (b *Broker) logIdleBacklogs() {
	if !b.scheduler.hasStarted() { // the queues are being restored
		return
	}
	b.scheduler.spawn(func() {
		for _, i := range b.Views.IdleBacklogs() {
			b.opt.Logger.Warn("disk alarm: no consumer frees the space of "+i.Text+"; to delete these messages, run `"+
				i.Command+"`", "vhost", i.VHost, "messages", i.Messages, "bytes", i.Bytes)
		}
	})
}
