package amqp

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/queue"
)

// channelState determines how the frames of a channel are handled.
type channelState uint8

const (
	channelOpen    channelState = iota
	channelFailed               // channel.close will be sent after the pending replies
	channelClosing              // the server has sent channel.close and waits for close-ok
)

// mode is set by confirm.select or tx.select, which exclude each other.
type mode uint8

const (
	plainMode mode = iota
	confirmMode
	txMode
)

// channel is one AMQP channel. The connection's reader owns its fields, except where a mutex is
// named.
type channel struct {
	conn      *conn
	id        uint16
	state     channelState
	mode      mode
	touched   bool // listed in conn.cycle.touched
	owesOk    bool // the client's channel.close has arrived in channelFailed
	publisher *broker.Publisher
	asm       assembly
	park      parking
	lastQueue string // the queue declared last, which an empty queue name refers to
	acks      acks
	getters   map[*queue.Queue]*consumer
	reply     replyConsumer
	credit    sharedPrefetch
	confirmer *frontend.Confirmer     // nil unless the channel is in confirm mode
	preauth   broker.Preauthorization // the authorization decisions for an external user's next method
	faults    *channelFaults          // nil unless the node is in testing mode

	deliveryShared
}

// deliveryShared is the state that a channel's reader shares with the goroutines that deliver to
// its consumers.
type deliveryShared struct {
	mu        sync.Mutex       // guards the following fields
	muted     bool             // the channel sends nothing more; written with the writer's lock held too
	unacked   frontend.Unacked // also assigns the delivery tags
	slots     consumerSlots
	consumers map[string]*consumer
	stats     channelStats
}

// channels holds the channels of a connection by number.
type channels struct {
	max uint16 // negotiated channel_max
	// mu guards open. Only the reader changes open, so the reader may read it without mu.
	mu   sync.Mutex
	open map[uint16]*channel
	last *channel // the result of the last find; most connections use one channel at a time
}

func (cs *channels) add(ch *channel) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = make(map[uint16]*channel)
	}
	cs.open[ch.id] = ch
}

func (cs *channels) clear() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.open, cs.last = nil, nil
}

// list returns the channels in unspecified order. Any goroutine may call it.
func (cs *channels) list() []*channel {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Values(cs.open))
}

// count returns the number of channels. Any goroutine may call it.
func (cs *channels) count() int {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.open)
}

// find returns the channel with that number or nil. Only the reader calls it.
func (cs *channels) find(id uint16) *channel {
	if cs.last != nil && cs.last.id == id {
		return cs.last
	}
	ch := cs.open[id]
	if ch != nil {
		cs.last = ch
	}
	return ch
}

func (cs *channels) remove(ch *channel) {
	cs.mu.Lock()
	delete(cs.open, ch.id)
	cs.mu.Unlock()
	cs.last = nil
}

// openChannel handles the first frame on a channel number. As in RabbitMQ, anything but
// channel.open closes the connection, and channel_max limits how many channels are open, not their
// numbers.
func (c *conn) openChannel(h wire.FrameHead, payload []byte) error {
	if n := len(c.channels.open); n >= int(c.channels.max) {
		c.fail(nil, 0, 0, message.Errorf(message.NotAllowed,
			"number of channels opened (%d) has reached the negotiated channel_max (%d)", n, c.channels.max))
		return nil
	}
	if h.Type != wire.FrameMethod {
		c.fail(nil, 0, 0, errNotMethod())
		return nil
	}
	m, err := c.parse(payload)
	if err != nil {
		return c.handleDecodeError(nil, err)
	}
	if _, ok := m.(*wire.ChannelOpen); !ok {
		class, method := m.ID()
		c.fail(nil, class, method, message.Errorf(message.ChannelError, "expected 'channel.open'"))
		return nil
	}
	if err := c.session.CheckChannelLimit(); err != nil {
		c.fail(nil, 0, 0, err)
		return nil
	}
	ch := &channel{conn: c, id: h.Channel, deliveryShared: deliveryShared{consumers: make(map[string]*consumer)}}
	ch.publisher = c.session.NewPublisher(ch.id, ch)
	if c.peer.can.historyIsRouted {
		ch.publisher.CountHistoryAsRouted()
	}
	if c.faults != nil {
		ch.faults = &channelFaults{}
	}
	c.channels.add(ch)
	c.base.CountChannelOpened()
	c.send(ch.id, &wire.ChannelOpenOk{})
	return nil
}

// handleFrame handles a frame of the channel, or adds it to the backlog if the channel is parked.
func (ch *channel) handleFrame(kind uint8, payload []byte) error {
	switch {
	case ch.state != channelOpen:
		ch.frameWhileClosing(kind, payload)
	case ch.park.parked:
		ch.deferFrame(kind, payload)
	case kind == wire.FrameMethod && !ch.asm.busy():
		return ch.handleMethod(payload)
	default:
		ch.contentFrame(kind, payload)
	}
	return nil
}

// frameWhileClosing drops the frames of a failed channel until channel.close-ok arrives.
func (ch *channel) frameWhileClosing(kind uint8, payload []byte) {
	switch class, method, _ := wire.MethodID(payload); {
	case kind != wire.FrameMethod || class != classChannel:
	case ch.state == channelFailed:
		ch.owesOk = ch.owesOk || method == channelClose
	case method == channelCloseOk:
		ch.conn.channels.remove(ch)
	case method == channelClose: // both sides close at the same time
		ch.send(&wire.ChannelCloseOk{})
	}
}

// handleMethod handles a method frame. basic.publish and basic.ack arrive for every message, so
// they are decoded here without an allocation.
func (ch *channel) handleMethod(payload []byte) error {
	switch {
	case wire.IsPublish(payload):
		return ch.publish(payload)
	case wire.IsAck(payload):
		return ch.ack(payload)
	}
	m, err := ch.conn.parse(payload)
	if err != nil {
		return ch.conn.handleDecodeError(ch, err)
	}
	if ch.mustWait(m) {
		ch.park.parked = true
		ch.deferFrame(wire.FrameMethod, payload)
		return nil
	}
	if fetch := ch.preauthorize(m); fetch != nil {
		ch.parkDuring(fetch, wire.FrameMethod, payload)
		return nil
	}
	if !isSettle(m) {
		ch.flush()
	}
	reserved, err := ch.reserveDisk(m)
	switch {
	case err == nil && reserved:
		err = ch.dispatch(m)
	case err == nil:
		ch.awaitDiskSpace(wire.FrameMethod, payload)
	}
	if err != nil {
		class, method := m.ID()
		ch.conn.fail(ch, class, method, err)
	}
	return nil
}

// reserveDisk reserves disk space for the messages that m commits, and reports whether there was
// enough. See Publisher.Reserve.
func (ch *channel) reserveDisk(m wire.Method) (bool, error) {
	if _, commits := m.(*wire.TxCommit); commits {
		return ch.publisher.ReserveCommit()
	}
	return true, nil
}

// ack handles basic.ack.
func (ch *channel) ack(payload []byte) error {
	tag, multiple, err := wire.ParseAck(payload)
	if err != nil {
		return ch.conn.handleDecodeError(ch, err)
	}
	if err := ch.settle(tag, multiple, queue.Settle); err != nil {
		ch.conn.fail(ch, classBasic, basicAck, err)
	}
	return nil
}

// isSettle reports whether m is basic.nack or basic.reject. Like acks, these are committed at the
// end of the read. Other methods must first see the effect of the publishes and acks before them.
func isSettle(m wire.Method) bool {
	switch m.(type) {
	case *wire.BasicNack, *wire.BasicReject:
		return true
	}
	return false
}

// touch lists the channel for the flush at the end of the read.
func (ch *channel) touch() {
	if !ch.touched {
		ch.touched = true
		ch.conn.cycle.touched = append(ch.conn.cycle.touched, ch)
	}
}

// flush commits the channel's publishes and acks now, so that the next method sees
// their effect.
func (ch *channel) flush() {
	if !ch.touched {
		return
	}
	ch.commitPublishes()
	ch.collectSettles()
	ch.conn.commitSettles()
	ch.resumeStarved()
}

// send appends a method to the output, to be written at the reader's next flush. Only the reader
// calls it.
func (ch *channel) send(m wire.Method) { ch.conn.send(ch.id, m) }

// close closes the channel with the error e. Messages that were published earlier are kept, and
// unacked deliveries are requeued. Of the frames that have waited, only channel.close gets its reply.
func (ch *channel) close(class, method uint16, e *message.Error) {
	ch.state = channelFailed
	for kind, payload := range frames(ch.park.backlog) {
		ch.frameWhileClosing(kind, payload)
	}
	ch.release(&wire.ChannelClose{ReplyCode: uint16(e.Code), ReplyText: replyText(e), ClassID: class, MethodID: method})
	if ch.state = channelClosing; ch.owesOk {
		ch.send(&wire.ChannelCloseOk{})
	}
}

// closedByClient handles channel.close.
func (ch *channel) closedByClient() {
	ch.release(nil)
	ch.send(&wire.ChannelCloseOk{})
	ch.conn.channels.remove(ch)
}

// release frees the channel's resources. If last is not nil, it is sent first, as the channel's
// last frame.
func (ch *channel) release(last wire.Method) {
	ch.flush()
	ch.mute(last)
	ch.endReplies()
	ch.publisher.Close()
	ch.conn.base.CountChannelClosed()
	ch.uncountBody()
	ch.countBacklog(-len(ch.park.backlog))
	ch.asm, ch.park = assembly{}, parking{}
	ch.requeueUnacked()
}

// requeueUnacked removes the channel's consumers and requeues their unacked deliveries. The channel
// must be muted.
func (ch *channel) requeueUnacked() {
	ch.acks, ch.getters = acks{}, nil
	ch.mu.Lock()
	all := ch.slots.consumers
	ch.consumers, ch.slots, ch.unacked = nil, consumerSlots{}, frontend.Unacked{}
	ch.mu.Unlock()
	all = slices.DeleteFunc(all, func(k *consumer) bool { return k == nil })
	// In RabbitMQ, a quorum queue requeues deliveries consumer by consumer.
	if ch.conn.srv.opt.Broker.Compat.RequeuesInTagOrder() { // basic.get has no tag and sorts first
		slices.SortFunc(all, func(a, b *consumer) int { return strings.Compare(a.tag, b.tag) })
	}
	ended := make([]*queue.Consumer, len(all))
	for i, k := range all {
		ended[i] = k.qc
	}
	ch.conn.session.Release(ended...)
}

// mute sends m, if it is not nil, and stops everything that other goroutines send on the channel:
// deliveries, returns and confirms. Only a close-ok can follow.
func (ch *channel) mute(m wire.Method) {
	if ch.confirmer != nil {
		ch.confirmer.Stop()
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	s := ch.conn.out.Lock()
	if m != nil && !ch.muted {
		appendMethod(s, ch.id, m)
	}
	ch.muted = true
	ch.conn.out.Unlock()
}

// releaseChannels releases all channels of the connection. It mutes them all first, so that a
// message requeued by one channel is not delivered to another. Exclusive queues are deleted before
// the release, which saves requeueing their messages.
func (c *conn) releaseChannels() {
	c.flush()
	for _, ch := range c.channels.open {
		ch.mute(nil)
	}
	if c.session != nil {
		c.session.DeleteExclusiveQueues()
	}
	for _, ch := range c.channels.open {
		if ch.state != channelClosing {
			ch.release(nil)
		}
	}
	c.channels.clear()
	c.cycle.touched, c.cycle.waiting = nil, nil
}
