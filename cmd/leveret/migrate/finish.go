package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/quote"
)

// finishShovels removes the shovels if all queues stay empty and unused for the quiet period, and nothing is left.
func (m *migration) finishShovels(ctx context.Context) error {
	// A delayed message that falls due during the quiet period must show in this count or in its queue.
	left, err := m.delayedLeftovers(ctx)
	if err != nil {
		return err
	}
	m.out.line("Checking that RabbitMQ's queues stay empty for %v.", m.quietPeriod)
	if err := m.awaitQuiet(ctx); err != nil {
		return err
	}
	complete, err := m.checkLeftovers(ctx, left)
	if err != nil {
		return err
	}
	shovels, err := m.leveret.shovelParameters(ctx, m.id)
	if err != nil {
		return err
	}
	all := len(shovels)
	if shovels = m.selected(shovels); m.dryRun {
		m.out.line("Dry run: all queues are done, and --finish would remove %s.", count(int64(len(shovels)), "shovel"))
		return nil
	}
	if err := m.importNew(ctx); err != nil {
		return err
	}
	if err := m.leveret.deleteShovels(ctx, shovels); err != nil {
		return err
	}
	m.out.line("Removed %s.", count(int64(len(shovels)), "shovel"))
	m.warnAboutClients(ctx)
	if err := m.checkStillEmpty(ctx); err != nil {
		return err
	}
	if others := int64(all - len(shovels)); others > 0 {
		m.out.line("The selected queues are finished. Other queues still have %s.", count(others, "shovel"))
	} else if !complete {
		m.out.line("The selected queues are finished. The messages that the warnings list stay on RabbitMQ.")
	} else {
		m.out.line("The migration is finished.")
	}
	return nil
}

// awaitQuiet returns nil when all queues are done, and an error as soon as one is still in use.
func (m *migration) awaitQuiet(ctx context.Context) error {
	// The limits are for a queue that stays in the state checking, or a stream whose last offsets never arrive.
	// A slow broker gets a minimum of polls.
	const minPolls = 5
	deadline := time.Now().Add(4 * m.quietPeriod)
	for polls := 1; ; polls++ {
		began := time.Now()
		if err := m.poll(ctx); err != nil {
			return err
		}
		if m.leastState() == done {
			return nil
		}
		late := polls >= minPolls && began.After(deadline)
		busy := slices.DeleteFunc(m.moving(), func(q *queue) bool {
			return q.state == done || !late && !q.arrivals &&
				(q.state == checking || q.state == switchPublishers || q.state == copying && q.isStream())
		})
		for _, q := range busy {
			if q.arrivals && q.state == switchPublishers {
				q.note = "messages still arrive on RabbitMQ"
			}
		}
		if len(busy) > 0 {
			m.out.table(queueRows(busy))
			return fmt.Errorf("cannot finish, because RabbitMQ still has messages or clients in %s; no shovel was "+
				"removed. Run the command without --finish until all queues are done", count(int64(len(busy)), "queue"))
		}
		if !m.pause(ctx, began) {
			return ctx.Err()
		}
	}
}

// leftover describes messages that no shovel moves.
type leftover struct {
	kind         string // the value of --leave-behind that accepts them; empty if the selection does
	what, remedy string
}

// maxListedLeftovers bounds the error, because every MQTT session can be a leftover.
const maxListedLeftovers = 20

// checkLeftovers fails if messages stay on RabbitMQ that the operator has not accepted, and warns about the others.
// earlier is an earlier result of delayedLeftovers. complete is true if nothing stays.
func (m *migration) checkLeftovers(ctx context.Context, earlier []leftover) (complete bool, err error) {
	all, err := m.delayedLeftovers(ctx)
	if err != nil {
		return false, err
	} else if len(all) == 0 {
		all = earlier
	}
	if m.rabbit.servesMQTT() {
		all = append(all, leftover{leaveRetained, "RabbitMQ may have retained MQTT messages, which it cannot list",
			"publish them again on Leveret, and then"})
	}
	totals, err := listQueues(ctx, m.rabbit, withTotals)
	if err != nil {
		return false, err
	}
	for _, q := range m.queues {
		all = append(all, m.leftoverOf(q, totals[q.object]))
		if q.isStream() && q.hasShovel && !q.last.deleted {
			l, err := m.streamLeftover(ctx, q)
			if err != nil {
				return false, fmt.Errorf("cannot check the copy of stream %v: %w; run the command again", q.object, err)
			}
			all = append(all, l)
		}
	}
	all = slices.DeleteFunc(all, func(l leftover) bool { return l.what == "" })
	var refused []string
	for _, l := range all {
		if l.kind == "" || m.mayLeave(l.kind) {
			m.out.warn("%s", l.what)
		} else {
			refused = append(refused, fmt.Sprintf("%s; %s pass --leave-behind %s", l.what, l.remedy, quote.Shell(l.kind)))
		}
	}
	if more := len(refused) - maxListedLeftovers; more > 0 {
		refused = append(refused[:maxListedLeftovers], fmt.Sprintf("and %d more", more))
	}
	if len(refused) > 0 {
		return false, fmt.Errorf("cannot finish, because messages would stay on RabbitMQ; no shovel was removed:\n  %s",
			strings.Join(refused, "\n  "))
	}
	return len(all) == 0, nil
}

// leftoverOf returns what stays in a queue, or the zero value. total is nil if RabbitMQ no longer has the queue.
func (m *migration) leftoverOf(q *queue, total *queueInfo) leftover {
	switch {
	case q.missing > 0: // without --leave-behind, the stream would not be done
		return leftover{what: fmt.Sprintf("the copy of stream %v lacks %s", q.object, count(q.missing, "offset"))}
	case q.skip == "" || total == nil || total.Messages != nil && *total.Messages == 0:
		return leftover{}
	case q.Exclusive && total.Messages == nil: // such as an MQTT QoS 0 queue, which stores nothing
		return leftover{}
	}
	amount := "an unknown number of messages"
	if total.Messages != nil {
		amount = count(*total.Messages, "message")
	}
	what := fmt.Sprintf("the skipped queue %v has %s on RabbitMQ", q.object, amount)
	switch {
	case !m.selection.hasQueue(q.object):
		return leftover{what: what}
	case q.skip == mqttSession:
		return leftover{leaveSkipped, what, "run the command with --with-sessions, or"}
	case q.skip == streamNotEmpty:
		return leftover{leaveStreams, what, "delete the stream on Leveret and run the command with --reimport, or"}
	}
	return leftover{leaveSkipped, what, "let its consumer empty it, or"}
}

// streamLeftover checks both ends of a stream, where a shovel sees no gap. RabbitMQ reports only how many offsets it
// retains, and the copy's length cannot tell which of them it has. They are all copied if they are exactly those from
// the first that RabbitMQ delivers now up to the shovel's position.
func (m *migration) streamLeftover(ctx context.Context, q *queue) (leftover, error) {
	var copied int64
	if next := q.last.shovel.Next; next > 0 {
		first, found, err := m.rabbit.firstOffset(ctx, q.object)
		if err != nil {
			return leftover{}, err
		} else if found {
			copied = max(next-first, 0)
		}
	}
	if copied == q.last.ready {
		return leftover{}, nil
	}
	return leftover{leaveStreams, fmt.Sprintf("stream %v has %s on RabbitMQ, but its shovel accounts for %s", q.object,
		count(q.last.ready, "offset"), number(copied)), "a difference of 1 is normal after retention. If a larger " +
		"one stays in the next run, copy any compressed sub-batches with a stream client. Then"}, nil
}

// delayedLeftovers returns the delayed message exchanges that are not known to be empty.
func (m *migration) delayedLeftovers(ctx context.Context) (all []leftover, err error) {
	var exchanges []struct {
		object
		Type    string
		Delayed *int64 `json:"messages_delayed"`
	}
	err = m.rabbit.get(ctx, "exchanges?columns=vhost,name,type,messages_delayed", &exchanges)
	for _, x := range exchanges {
		switch {
		case x.Type != "x-delayed-message" || !m.selection.hasVHost(x.VHost):
		case x.Delayed == nil:
			all = append(all, leftover{leaveDelayed, fmt.Sprintf("RabbitMQ does not report the delayed messages of "+
				"exchange %v", x.object), "wait for the longest delay, and then"})
		case *x.Delayed > 0:
			all = append(all, leftover{leaveDelayed, fmt.Sprintf("exchange %v has %s on RabbitMQ", x.object,
				count(*x.Delayed, "delayed message")), "wait until they are due, or"})
		}
	}
	return all, err
}

// checkStillEmpty fails if a message has arrived while the shovels were being removed.
func (m *migration) checkStillEmpty(ctx context.Context) error {
	for _, q := range m.moving() {
		if q.isStream() || q.last.deleted {
			continue
		}
		c, err := m.rabbit.connect(ctx, q.VHost)
		if err != nil {
			return err
		}
		if ready, _, err := inspect(ctx, c, q.Name); err != nil {
			return fmt.Errorf("cannot check that queue %v is still empty: %w", q.object, err)
		} else if ready > 0 {
			return fmt.Errorf("queue %v has received %s on RabbitMQ since the check; switch its publisher, and run "+
				"the command without --finish to move them", q.object, count(ready, "message"))
		}
	}
	return nil
}

// warnAboutClients lists the users who are still connected to RabbitMQ. No queue shows a publisher that is idle.
func (m *migration) warnAboutClients(ctx context.Context) {
	var connections []struct {
		VHost, User string
		Host        string `json:"peer_host"`
		Properties  table  `json:"client_properties"`
	}
	if err := m.rabbit.get(ctx, "connections?columns=vhost,user,peer_host,client_properties", &connections); err != nil {
		m.out.warn("cannot list the clients that are still connected to RabbitMQ: %v", err)
	}
	var clients []string
	for _, c := range connections {
		if c.Properties["product"] != "Leveret" && m.selection.hasVHost(c.VHost) {
			clients = append(clients, fmt.Sprintf("%q from %s", c.User, c.Host))
		}
	}
	if n := int64(len(clients)); n > 0 {
		slices.Sort(clients)
		clients = slices.Compact(clients)
		if len(clients) > 10 {
			clients = append(clients[:10], "others")
		}
		m.out.warn("RabbitMQ still has %s (%s); messages that they publish from now on stay on RabbitMQ",
			count(n, "client connection"), strings.Join(clients, ", "))
	}
}

func (m *migration) selected(shovels []shovelParameter) []shovelParameter {
	return slices.DeleteFunc(shovels, func(p shovelParameter) bool { return !m.selection.hasQueue(p.queue()) })
}

// cancelShovels removes the shovels, whatever the state of their queues.
func (m *migration) cancelShovels(ctx context.Context, shovels []shovelParameter) error {
	shovels = m.selected(shovels)
	n := count(int64(len(shovels)), "shovel")
	if m.dryRun {
		m.out.line("Dry run: --cancel would remove %s.", n)
		return nil
	}
	if err := m.leveret.deleteShovels(ctx, shovels); err != nil {
		return err
	}
	m.out.line("Removed %s. The imported definitions and the messages that have moved stay in Leveret.", n)
	return nil
}
