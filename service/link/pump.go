package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// A blocked local destination is polled, at intervals that double from minPoll to maxPoll.
const (
	minPoll = time.Millisecond
	maxPoll = 128 * time.Millisecond
)

const (
	// exchangeRetryLimit is the longest delay before a message that an exchange has rejected is published again. It is
	// long, because each attempt gives another copy to those of the exchange's queues that are not full.
	exchangeRetryLimit = time.Minute
	// holdTimeout is how long the pump keeps its messages while it cannot connect to the destination.
	holdTimeout = time.Minute
)

const unlimited = math.MaxInt

// rejection is a failure after which the destination remains usable, so the pump retries without reconnecting.
type rejection struct {
	text       string
	byExchange bool // the address of an AMQP 1.0 destination is an exchange
}

func (r *rejection) Error() string { return r.text }

var errNacked error = &rejection{
	text: "the destination rejected a message (basic.nack), probably because a queue is full"}

func isRejection(err error) bool {
	_, ok := err.(*rejection)
	return ok
}

// pump moves messages from a source to a destination. Only the runner's goroutine uses it.
//
// A message that the destination does not take stays in the window and is published again. Requeueing it would count
// towards the delivery limit of the source queue, which would drop it in the end. The pump gives up, and so requeues,
// only if it cannot connect to the destination for holdTimeout; the link then consumes nothing until it can.
// See unsettled for a source that takes its messages back.
type pump struct {
	r *runner
	transfer
	source      *endpoint
	dest        *endpoint // nil while it is disconnected
	connectDest func(context.Context) (*endpoint, error)

	// rewrite changes an item before it is first published, and returns false to drop it. It may be nil.
	rewrite func(it *item) bool
	// acknowledged is called with the last item of each acknowledgement. It may be nil.
	acknowledged func(it *item)
	// holdUnroutable keeps the messages that an exchange cannot route. Those for a missing queue are always kept.
	holdUnroutable bool
	// remaining is the number of messages after which forward returns, or unlimited.
	remaining int
	// destQueue is the queue that gets all messages. It is empty if an exchange routes them.
	destQueue string
	// rereads is set if the source is a stream, which has no delivery limit.
	rereads bool
	// startsAtEnd is set if the source may be a stream whose consumer misses more, the later it starts.
	startsAtEnd bool
	// consumed is set once the pump has started a consumer. Until then its items are those of an earlier connection.
	consumed bool

	window
	destMail  mail
	maxFlight int   // limits window.pending; see recoverDest
	failure   error // why publishing has paused
	retries   backoff
	retryAt   <-chan time.Time // non-nil while publishing waits for a timer
	polling   bool             // that timer polls a blocked destination
	pollDelay time.Duration
	downSince time.Time // since when reconnecting to the destination has failed; otherwise zero
	unhealthy bool      // the status shows a problem that the next confirmed message ends

	groupRetries backoff
	groupRetryAt <-chan time.Time // non-nil while window.credits is not empty
}

// newPump connects to the destination. The caller must set source, and close the pump.
func (r *runner) newPump(
	ctx context.Context, t transfer, connect func(context.Context) (*endpoint, error),
) (*pump, error) {
	p := &pump{r: r, transfer: t, connectDest: connect, remaining: unlimited, maxFlight: unlimited}
	return p, p.openDest(ctx)
}

func (p *pump) openDest(ctx context.Context) error {
	dest, err := p.connectDest(ctx)
	if err == nil && p.confirms {
		if err = dest.selectConfirms(ctx); err != nil {
			_ = dest.close()
		}
	}
	if err != nil {
		return inStep(atDestination, err)
	}
	dest.update(func() { dest.onBlocked = p.r.status.block })
	p.dest, p.destMail, p.downSince = dest, mail{}, time.Time{}
	return nil
}

func (p *pump) closeDest() {
	if p.dest != nil {
		_ = p.dest.close() // unconfirmed messages are published again
		p.dest = nil
		p.abandonFlights()
	}
}

// close closes both endpoints. It returns an error if acknowledgements may have been lost.
func (p *pump) close() (err error) {
	if p.source != nil {
		p.keepUnsettled()
		err = inStep(atSource, p.source.close())
		p.source = nil
	}
	p.closeDest()
	p.r.status.setPending(0)
	return err
}

// forward consumes and forwards messages. It returns nil when remaining has reached 0, or when paused has become true
// and all messages are acknowledged. paused may be nil; it is checked whenever the runner is woken.
//
// When ctx ends, forward still completes the messages that it has, unless the destination does not take them or the
// runner aborts.
func (p *pump) forward(ctx context.Context, consume *wire.BasicConsume, paused func() bool) error {
	if err := p.awaitDestination(ctx, consume.Queue); err != nil {
		return err
	}
	if _, set := consume.Arguments.Get(queue.ForwardingArgument); !set { // other brokers ignore it
		consume.Arguments = append(slices.Clip(consume.Arguments),
			message.Field{Name: queue.ForwardingArgument, Value: true})
	}
	p.consumed = true
	prefetch := uint16(p.prefetch)
	if limit := min(p.remaining, p.r.maxPrefetch); limit < math.MaxUint16 && (prefetch == 0 || int(prefetch) > limit) {
		prefetch = uint16(limit)
	}
	p.source.update(func() { p.source.ended = false })
	if err := p.source.consume(ctx, consume, prefetch); err != nil {
		return inStep(atSource, err)
	}
	p.r.connected(p.source, p.dest)
	stopping, cancelled := ctx.Done(), false
	for {
		ended, err := p.receive()
		if err != nil {
			return err
		}
		p.takeOutcomes()
		// Cancel before acknowledging, or the source would use the new credit.
		if !cancelled && (ctx.Err() != nil || len(p.items) >= p.remaining || paused != nil && paused()) {
			p.source.cancel()
			cancelled = true
		}
		p.acknowledge()
		if ended && !cancelled {
			return inStep(atSource, errConsumerCancelled)
		}
		if p.remaining == 0 || ended && len(p.items) == 0 {
			return ctx.Err()
		}
		if err := p.publishAndWait(ctx, stopping, nil); err != nil {
			return err
		}
		if ctx.Err() != nil {
			stopping = nil
		}
	}
}

// publishAndWait publishes what it can, and waits for the next event. Either channel may be nil.
func (p *pump) publishAndWait(ctx context.Context, stopping <-chan struct{}, poll <-chan time.Time) error {
	if err := p.publishOrRetry(ctx); err != nil {
		return err
	}
	select {
	case <-p.r.wake:
	case <-poll:
	case <-stopping:
	case <-p.retryAt:
		return p.recoverDest(ctx)
	case <-p.groupRetryAt:
		p.groupRetryAt = nil
		p.retryGroups()
	case <-p.r.abort.Done():
		return context.Canceled
	}
	return nil
}

// receive moves new deliveries into the window, and reports whether they were the consumer's last.
func (p *pump) receive() (ended bool, err error) {
	first := len(p.items)
	got := mail{items: p.items}
	p.source.take(&got)
	p.items = got.items
	for i := first; i < len(p.items); i++ {
		it := &p.items[i]
		if it.redelivered && p.risksDeliveryLimit() {
			p.r.limit.received(it)
		}
		if it.invalid == nil && (p.rewrite != nil && !p.rewrite(it) || p.r.unsettled.wasForwarded(it)) {
			it.state = done
		}
	}
	if got.err != nil {
		// A broker closes a connection that is not read for a while, and that counts as a delivery of all its messages.
		// Limit the prefetch of later connections to the number of messages that fit in the mailbox.
		if _, fitted := p.source.usage(); fitted > 0 {
			p.r.maxPrefetch = min(p.r.maxPrefetch, fitted)
		}
		return false, inStep(atSource, got.err)
	}
	return got.ended, nil
}

// takeOutcomes applies the destination's returns and confirms, and notices its failure.
func (p *pump) takeOutcomes() {
	if p.dest == nil {
		return
	}
	p.dest.poll()
	p.destMail.outcomes = p.destMail.outcomes[:0]
	p.dest.take(&p.destMail)
	for _, o := range p.destMail.outcomes {
		if o.returned != nil {
			p.handleReturn(o.returned)
			continue
		}
		if !o.ack {
			p.lookUpGroups()
		}
		if o.unroutable && !o.ack {
			p.byRoute = true
			p.markReleased(o.first, o.tag)
		}
		var completed, failed int
		if o.first == 0 {
			completed, failed = p.confirm(o.tag, o.multiple, o.ack)
		} else {
			completed, failed = p.confirmRange(o.first, o.tag, o.ack)
		}
		if failed > 0 {
			p.fail(cmp.Or(o.failure, errNacked))
		}
		if o.unroutable && o.ack {
			p.r.status.countUnroutable(completed)
		}
		p.succeeded(completed)
	}
	if err := p.destMail.err; err != nil {
		p.failure = inStep(atDestination, err)
		p.closeDest()
	}
}

// localDest returns the destination queue if it runs on this node, or else nil.
func (p *pump) localDest() *queue.Queue {
	if p.dest == nil || !p.dest.local {
		return nil
	}
	return p.r.m.store.QueueHost(meta.Name{VHost: p.dest.uri.VHost, Name: p.destQueue}).Local
}

// lookUpGroups sets groupBy for a destination queue in this cluster, whose policy may change at any time.
func (p *pump) lookUpGroups() {
	if p.dest.local {
		p.groupBy = p.r.m.store.LimitedGroups(meta.Name{VHost: p.dest.uri.VHost, Name: p.destQueue})
	}
}

func (p *pump) handleReturn(m *returnedMessage) {
	if p.holdUnroutable && p.destQueue == "" {
		taken, err := p.dest.hasTaken(p.r.abort, m)
		if p.fail(inStep(atDestination, err)); taken && err == nil {
			return
		}
	}
	exchange, key := message.SplitRoute([]byte(m.route))
	switch {
	case len(exchange) == 0:
		p.fail(fmt.Errorf("%s: queue '%s' does not exist", atDestination, key))
	case !p.holdUnroutable:
	case p.confirms && p.destQueue == "":
		p.byRoute = true
	default: // reconnecting binds an inlet again; without confirms, only a pause spares the next messages
		p.fail(inStep(atDestination, errors.New(noRoute([]byte(m.route)))))
	}
	if p.confirms && (len(exchange) == 0 || p.holdUnroutable) {
		p.markReturned(m.route, m.sum)
	} else {
		p.r.status.countUnroutable(1)
	}
}

func noRoute(route []byte) string {
	exchange, key := message.SplitRoute(route)
	return fmt.Sprintf("exchange '%s' cannot route a message with the routing key '%s'; add a binding", exchange, key)
}

// whyHeld explains an unroutable item. An AMQP 1.0 destination routes by its address, not by the item's route.
func (p *pump) whyHeld(it *item) string {
	if s := p.r.def.shovel; s != nil && s.dest.amqp10 != nil {
		return fmt.Sprintf("the address '%s' cannot route a message; add a binding", s.dest.amqp10.Address)
	}
	return noRoute(it.route)
}

// reportPausedGroups shows why the remaining items wait.
func (p *pump) reportPausedGroups() {
	p.unhealthy = true
	if !p.byRoute {
		p.r.status.block("the destination rejected a message (basic.nack), probably because its group is full")
	} else if n, first := p.held(); n > 0 {
		reason := "holding messages, because " + p.whyHeld(first)
		if p.r.status.hold(n, reason) {
			p.r.logger.Warn("shovel is blocked", "reason", broker.EscapeForLog(reason))
		}
	}
}

// fail pauses publishing. The first cause is kept, because later ones often follow from it.
func (p *pump) fail(err error) {
	if p.failure == nil {
		p.failure = err
	}
}

// succeeded records that the destination has taken n messages.
func (p *pump) succeeded(n int) {
	if n == 0 || p.failure != nil {
		return
	}
	p.maxFlight += min(n, unlimited-p.maxFlight)
	p.retries.reset()
	if p.unhealthy && p.destMail.blocked == "" && !p.hasPausedGroup() {
		p.markHealthy()
	}
}

func (p *pump) markHealthy() {
	p.unhealthy = false
	p.r.connected(p.source, p.dest)
}

// acknowledge acknowledges the done items at the start of the window, and those that have overtaken a paused group.
func (p *pump) acknowledge() {
	n, size := p.doneCount(p.remaining), 0
	if n > 0 {
		p.source.ack(p.items[n-1].tag)
		if p.acknowledged != nil {
			p.acknowledged(&p.items[n-1])
		}
		size = p.drop(n)
	}
	if len(p.credits) > 0 && p.pending == 0 {
		more, moreSize := p.dropOvertakers(p.remaining-n, p.source.ackOne)
		n, size = n+more, size+moreSize
	}
	if n > 0 {
		p.r.limit.forwardedAllBut(p.items)
	}
	if n > 0 && p.source.release(n, size) {
		p.source.resume()
	}
	if p.remaining != unlimited {
		p.remaining -= n
	}
	p.r.status.progress(n, len(p.items), p.remaining)
}

// scheduleGroupRetry starts the timer of the paused groups. It reports whether only they have items to publish.
func (p *pump) scheduleGroupRetry() (waiting bool) {
	if len(p.credits) == 0 {
		return false
	}
	if p.groupRetryAt == nil || p.groupResumed && p.groupRetries.last > firstRetry {
		if p.groupResumed {
			p.groupRetries.reset()
		}
		p.groupRetries.limit = cmp.Or(p.reconnectDelay, defaultReconnectDelay)
		p.groupRetryAt, p.groupResumed = time.After(p.groupRetries.next()), false
	}
	return p.pending == 0 && p.hasPausedGroup()
}

// publishOrRetry publishes the unsent items. After a failure it waits for the outstanding confirms instead, and then
// schedules the next attempt.
func (p *pump) publishOrRetry(ctx context.Context) error {
	blocked := ""
	if p.failure == nil && p.destMail.blocked == "" { // connection.unblocked wakes the pump
		blocked = p.publish()
	}
	if p.failure != nil && p.polling { // that timer would recover before the status shows the failure
		p.retryAt, p.polling = nil, false
	}
	groupsWait := p.scheduleGroupRetry()
	switch {
	case p.pending > 0 && blocked == "":
	case p.pending == 0 && ctx.Err() != nil &&
		(p.failure != nil || blocked != "" || p.destMail.blocked != "" || groupsWait):
		return ctx.Err()
	case p.retryAt != nil:
	case p.failure != nil:
		if isRejection(p.failure) {
			p.r.status.block(p.failure.Error())
		} else if p.reconnectDelay == 0 {
			return p.failure
		} else {
			p.r.failed(p.failure)
		}
		p.unhealthy, p.retryAt = true, time.After(p.retryDelay())
	case blocked != "":
		if p.pollDelay = min(max(2*p.pollDelay, minPoll), maxPoll); p.pollDelay == maxPoll {
			p.unhealthy = true
			p.r.status.block(blocked)
		}
		p.retryAt, p.polling = time.After(p.pollDelay), true
	case groupsWait:
		p.reportPausedGroups()
	}
	return nil
}

// retryDelay returns the delay before the next attempt after a failure.
func (p *pump) retryDelay() time.Duration {
	p.retries.limit = cmp.Or(p.reconnectDelay, defaultReconnectDelay) // a nack is no reason to stop
	r, _ := p.failure.(*rejection)
	byExchange := r != nil && r.byExchange
	if it := p.nextUnsent(unlimited); p.failure == errNacked && it != nil {
		exchange, _ := message.SplitRoute(it.route)
		byExchange = len(exchange) > 0
	}
	if byExchange {
		p.retries.limit = max(p.retries.limit, exchangeRetryLimit)
	}
	return p.retries.next()
}

// publish publishes the unsent items. If the destination is blocked, it stops and returns the reason.
func (p *pump) publish() (blocked string) {
	n := 0
	for it := p.nextUnsent(p.remaining); it != nil && p.pending < p.maxFlight; it = p.nextUnsent(p.remaining) {
		if it.invalid != nil {
			p.fail(it.invalid)
			break
		}
		var err error
		if blocked, err = p.dest.publish(it); err != nil {
			p.fail(inStep(atDestination, err))
		}
		if blocked != "" || err != nil {
			break
		}
		n++
		if p.dest.published++; p.confirms {
			p.sent(p.dest.published)
		} else {
			it.state = done
		}
	}
	if n > 0 {
		p.dest.flush()
		p.pollDelay = 0
		if !p.confirms {
			p.succeeded(n)
			p.r.wake.notify() // to acknowledge them
		}
	}
	return blocked
}

// recoverDest is called when retryAt fires. After a failure it reconnects, which also declares a missing queue again.
//
// Publishing then resumes with one message in flight, and doubles that number with each round of confirms. A message
// that the destination always refuses thus ends up alone, instead of causing duplicates of its neighbours forever.
func (p *pump) recoverDest(ctx context.Context) error {
	if p.retryAt, p.polling = nil, false; p.failure == nil || p.pending > 0 {
		return nil
	}
	if !isRejection(p.failure) {
		if p.reconnectDelay == 0 {
			return p.failure
		}
		p.closeDest()
		if err := p.openDest(ctx); err != nil {
			if p.downSince.IsZero() {
				p.downSince = time.Now()
			}
			if p.failure = err; len(p.items) == 0 || time.Since(p.downSince) > holdTimeout {
				return err
			}
			return nil
		}
	}
	p.failure, p.maxFlight = nil, 1
	if len(p.items) == 0 {
		p.markHealthy()
	}
	return nil
}

// rewriteProperties applies edit to an item's properties. It leaves malformed properties unchanged, for the
// destination to refuse.
func rewriteProperties(it *item, edit func(p *message.Properties)) {
	if p, err := message.ParseProperties(it.props); err == nil {
		edit(&p)
		it.props = p.Append(make([]byte, 0, len(it.props)+256))
	}
}

// setHeader adds or replaces a header.
func setHeader(p *message.Properties, name string, value any) {
	p.Flags |= message.FlagHeaders
	for i := range p.Headers {
		if p.Headers[i].Name == name {
			p.Headers[i].Value = value
			return
		}
	}
	p.Headers = append(p.Headers, message.Field{Name: name, Value: value})
}

// arrayField returns a field that holds an array, or nil.
func arrayField(t message.Table, name string) message.Array {
	v, _ := t.Get(name)
	a, _ := v.(message.Array)
	return a
}

// prependHeader adds an entry at the start of a header that holds an array.
func prependHeader(p *message.Properties, name string, entry message.Table) {
	setHeader(p, name, append(message.Array{entry}, arrayField(p.Headers, name)...))
}
