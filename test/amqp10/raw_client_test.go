package amqp10_test

// This file is a client that sends any frame, valid or not. It shares only the type system with the broker, so a
// bug in the broker's frame codec cannot be hidden by the matching bug in the client.

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

const (
	saslHeader = "AMQP\x03\x01\x00\x00"
	amqpHeader = "AMQP\x00\x01\x00\x00"

	clientWindow = 10000
	roleSender   = false
	roleReceiver = true
)

// A rawFrame is a frame or a protocol header from the broker.
type rawFrame struct {
	header  []byte // 8 bytes
	body    amqp10.Value
	payload []byte
	err     error // the body is malformed
}

func (f rawFrame) name() string {
	name, _ := compositeType(compositeOf(f.body))
	return name
}

// A rawConn is a connection. Its methods add what they send and the broker's responses to the transcript.
type rawConn struct {
	run        *scenarioRun
	label      string // precedes the connection's lines in the transcript
	socket     net.Conn
	frames     chan rawFrame // closed when the broker closes the socket
	heartbeats chan struct{}
	sessions   map[uint16]*rawSession
	maxFrame   int  // the client's limit, or 0
	opened     bool // the broker has sent open
	finished   bool // the broker has sent close, or closed the socket
}

// A rawSession keeps the counters that valid frames need.
type rawSession struct {
	*rawConn
	channel      uint16
	window       int // the incoming window that flow frames announce
	nextIncoming int
	nextOutgoing int
	nextDelivery int
	echoes       int // session flows that the client has asked for
	links        map[int]*rawLink
}

type rawLink struct {
	*rawSession
	handle        int
	role          bool
	used          bool   // the client has sent attach
	address       string // of the broker's terminus
	granted       bool   // the broker has sent a flow
	deliveryCount int
	limit         int          // the delivery count at which the credit of the broker's last flow is used up
	partial       []byte       // the payload so far of an incomplete delivery
	body          amqp10.Value // the last section of the last delivery
}

func (c *rawConn) read() {
	defer close(c.frames)
	for r := bufio.NewReader(c.socket); ; {
		f := rawFrame{header: make([]byte, 8)}
		if _, err := io.ReadFull(r, f.header); err != nil {
			return
		}
		if string(f.header[:4]) != "AMQP" {
			size, offset := binary.BigEndian.Uint32(f.header), 4*uint32(f.header[4])
			if size > 1<<20 || offset < 8 || offset > size {
				c.frames <- rawFrame{header: f.header, err: fmt.Errorf("frame header %x", f.header)}
				return
			}
			rest := make([]byte, size-8)
			if _, err := io.ReadFull(r, rest); err != nil {
				return
			}
			if size == offset {
				select {
				case c.heartbeats <- struct{}{}:
				default:
				}
				continue
			}
			f.body, f.payload, f.err = amqp10.Cut(rest[offset-8:])
		}
		c.frames <- f
	}
}

// next returns the next line that the broker adds to the transcript, or "" if there is none in time.
func (c *rawConn) next(wait time.Duration) string {
	for timeout := time.After(wait); !c.finished; {
		select {
		case f, ok := <-c.frames:
			if !ok {
				c.finished = true
				return c.label + "< socket closed"
			}
			if text := c.receive(f); text != "" {
				return c.label + "< " + text
			}
		case <-timeout:
			return ""
		}
	}
	return ""
}

// receive updates the counters and returns the notation of f, without what a broker is free to choose: the size
// of its windows and of the credit it grants, the frames that renew them, its delivery tags and its identity.
func (c *rawConn) receive(f rawFrame) string {
	if f.err != nil {
		return "malformed: " + f.err.Error()
	}
	if string(f.header[:4]) == "AMQP" {
		return fmt.Sprintf("header % x", f.header[4:])
	}
	if size := int(binary.BigEndian.Uint32(f.header)); c.maxFrame > 0 && size > c.maxFrame {
		c.run.t.Errorf("the broker sent a frame of %d bytes, but max-frame-size is %d", size, c.maxFrame)
	}
	if (f.header[5] == 1) != strings.HasPrefix(f.name(), "sasl-") {
		c.run.t.Errorf("the broker sent %s in a frame of type %d", f.name(), f.header[5])
	}
	s := c.session(binary.BigEndian.Uint16(f.header[6:]))
	handle := fieldOf(f.body, "handle")
	l := s.link(int(handle.Uint()))
	override, message := map[string]string{"outgoing-window": ""}, ""
	if fieldOf(f.body, "incoming-window").Uint() > 0 {
		override["incoming-window"] = ""
	}
	switch f.name() {
	case "sasl-mechanisms":
		names := strings.Fields(strings.Trim(notation(fieldOf(f.body, "sasl-server-mechanisms"), nil)[5:], "[]"))
		slices.Sort(names)
		override["sasl-server-mechanisms"] = "array[" + strings.Join(names, " ") + "]"
	case "open":
		c.opened = true
		var keys []string
		for e := fieldOf(f.body, "properties").Elements(); e.Len() > 0; e.Next() {
			keys = append(keys, notation(e.Next(), nil))
		}
		slices.Sort(keys)
		override["container-id"], override["properties"] = "ID", "{"+strings.Join(keys, " ")+"}"
	case "close":
		c.finished = true // RabbitMQ leaves it to the client to close the socket
	case "attach":
		terminus := map[bool]string{roleSender: "target", roleReceiver: "source"}[l.role]
		l.address = string(fieldOf(fieldOf(f.body, terminus), "address").Bytes())
	case "flow":
		if handle.Type() != amqp10.Null {
			l.limit = int(fieldOf(f.body, "delivery-count").Uint() + fieldOf(f.body, "link-credit").Uint())
		}
		switch {
		case handle.Type() == amqp10.Null && s.echoes > 0:
			s.echoes--
		case handle.Type() == amqp10.Null, l.role == roleSender && l.granted:
			return ""
		case l.role == roleReceiver:
			l.deliveryCount = int(fieldOf(f.body, "delivery-count").Uint())
		case fieldOf(f.body, "link-credit").Uint() > 0:
			l.granted, override["link-credit"] = true, "SOME"
		}
	case "transfer":
		s.nextIncoming++
		override["delivery-tag"] = ""
		if l.partial != nil { // a continuation may repeat these fields
			override["delivery-id"], override["settled"] = "", ""
		} else if l.deliveryCount++; fieldOf(f.body, "delivery-tag").Type() != amqp10.Binary {
			c.run.t.Error("the broker sent a delivery without a tag")
		}
		if l.partial = append(l.partial, f.payload...); !fieldOf(f.body, "more").Bool() {
			message = messageNotation(l.partial)
			for rest := l.partial; len(rest) > 0; {
				l.body, rest, _ = amqp10.Cut(rest)
			}
			l.partial = nil
		}
	}
	return s.prefix() + notation(f.body, override) + message
}

func (c *rawConn) session(channel uint16) *rawSession {
	if c.sessions[channel] == nil {
		c.sessions[channel] = &rawSession{rawConn: c, channel: channel, window: clientWindow, links: map[int]*rawLink{}}
	}
	return c.sessions[channel]
}

func (s *rawSession) link(handle int) *rawLink {
	if s.links[handle] == nil {
		s.links[handle] = &rawLink{rawSession: s, handle: handle}
	}
	return s.links[handle]
}

func (s *rawSession) prefix() string {
	if s.channel == 0 {
		return ""
	}
	return fmt.Sprintf("channel %d: ", s.channel)
}

// put writes to the socket. It ignores errors, because the transcript shows that the broker has closed the socket.
func (c *rawConn) put(b []byte) {
	_ = c.socket.SetWriteDeadline(time.Now().Add(*replayWait))
	_, _ = c.socket.Write(b)
}

// write sends bytes that need not be a frame.
func (c *rawConn) write(what string, b []byte) {
	c.put(b)
	c.run.step(c.label + "> " + what)
}

func (c *rawConn) header(h string) { c.write(fmt.Sprintf("%+q", h), []byte(h)) }

func frameBytes(frameType byte, channel uint16, body []byte) []byte {
	b := append(binary.BigEndian.AppendUint32(nil, uint32(8+len(body))), 2, frameType)
	return append(binary.BigEndian.AppendUint16(b, channel), body...)
}

func (s *rawSession) frame(p composite, payload []byte) []byte {
	if strings.HasPrefix(p.name, "sasl-") {
		return frameBytes(1, 0, encodeAll(p))
	}
	if p.name == "transfer" {
		s.nextOutgoing++
	}
	return frameBytes(0, s.channel, append(encodeAll(p), payload...))
}

// send sends a performative. The sections are the payload of a transfer.
func (s *rawSession) send(p composite, sections ...any) {
	body, _, err := amqp10.Cut(encodeAll(p))
	if err != nil {
		s.run.t.Fatalf("encode %s: %v", p.name, err)
	}
	omit := map[string]string{"outgoing-window": "", "delivery-tag": "", "initial-response": "..."}
	if p.fields["incoming-window"] == clientWindow {
		omit["incoming-window"] = ""
	}
	payload := encodeAll(sections...)
	s.write(s.prefix()+notation(body, omit)+messageNotation(payload), s.frame(p, payload))
}

// expect waits for frames that are not part of the transcript.
func (c *rawConn) expect(prefixes ...string) {
	c.run.t.Helper()
	for _, prefix := range prefixes {
		if got := c.next(setupWait); !strings.HasPrefix(got, c.label+"< "+prefix) {
			c.run.t.Fatalf("got %q, want %s, after:\n%s", got, prefix, strings.Join(c.run.lines, "\n"))
		}
	}
}

// quietly sends a performative that only prepares a scenario.
func (s *rawSession) quietly(p composite, responses ...string) {
	s.run.t.Helper()
	s.put(s.frame(p, nil))
	s.expect(responses...)
}

func saslPlain(user, password string) composite {
	return compose("sasl-init", with{"mechanism": symbol("PLAIN"),
		"initial-response": []byte("\x00" + user + "\x00" + password)})
}

func (c *rawConn) openFrame(fields ...with) composite {
	p := compose("open", with{"container-id": "client", "hostname": "vhost:" + c.run.vhost})
	p = compose("open", append([]with{p.fields}, fields...)...)
	c.maxFrame, _ = p.fields["max-frame-size"].(int)
	return p
}

func (s *rawSession) beginFrame(fields ...with) composite {
	*s = rawSession{rawConn: s.rawConn, channel: s.channel, window: s.window, links: map[int]*rawLink{}}
	return compose("begin", append([]with{{"next-outgoing-id": 0, "incoming-window": s.window,
		"outgoing-window": clientWindow}}, fields...)...)
}

// begin begins a session on a channel.
func (c *rawConn) begin(channel uint16, fields ...with) *rawSession {
	s := c.session(channel)
	s.send(s.beginFrame(fields...))
	return s
}

// attachFrame returns a link on the next handle, unless the fields name one. The broker's terminus is an
// address, the fields of a terminus, or nil for a terminus without an address.
func (s *rawSession) attachFrame(role bool, terminus any, fields ...with) (*rawLink, composite) {
	handle := 0
	for s.links[handle] != nil && s.links[handle].used {
		handle++
	}
	t, ok := terminus.(with)
	if !ok {
		t = with{"address": terminus}
	}
	p := compose("attach", with{"name": fmt.Sprint("l", handle), "handle": handle, "role": role})
	if role == roleSender {
		maps.Copy(p.fields, with{"source": compose("source"), "target": compose("target", t), "initial-delivery-count": 0})
	} else {
		maps.Copy(p.fields, with{"source": compose("source", t), "target": compose("target")})
	}
	for _, f := range fields {
		maps.Copy(p.fields, f)
	}
	l := s.link(p.fields["handle"].(int))
	*l = rawLink{rawSession: s, handle: l.handle, role: role, used: true}
	return l, p
}

func (s *rawSession) sender(target any, fields ...with) *rawLink {
	l, p := s.attachFrame(roleSender, target, fields...)
	s.send(p)
	return l
}

func (s *rawSession) receiver(source any, fields ...with) *rawLink {
	l, p := s.attachFrame(roleReceiver, source, fields...)
	s.send(p)
	return l
}

// publisher and consumer attach a link that only prepares a scenario.
func (s *rawSession) publisher(target any, fields ...with) *rawLink {
	l, p := s.attachFrame(roleSender, target, fields...)
	s.quietly(p, s.prefix()+"attach", s.prefix()+"flow")
	if target == nil {
		target = "the anonymous terminus"
	}
	s.run.note(fmt.Sprintf("%s! %shandle %d publishes to %v", s.label, s.prefix(), l.handle, target))
	return l
}

func (s *rawSession) consumer(source string, fields ...with) *rawLink {
	l, p := s.attachFrame(roleReceiver, source, fields...)
	s.quietly(p, s.prefix()+"attach")
	s.run.note(fmt.Sprintf("%s! %shandle %d consumes from %s", s.label, s.prefix(), l.handle, source))
	return l
}

func (s *rawSession) flowFrame(fields ...with) composite {
	return compose("flow", append([]with{{"next-incoming-id": s.nextIncoming, "incoming-window": s.window,
		"next-outgoing-id": s.nextOutgoing, "outgoing-window": clientWindow}}, fields...)...)
}

func (l *rawLink) creditFrame(credit int, fields ...with) composite {
	return l.flowFrame(append([]with{{"handle": l.handle, "delivery-count": l.deliveryCount, "link-credit": credit}},
		fields...)...)
}

func (l *rawLink) credit(credit int, fields ...with) { l.send(l.creditFrame(credit, fields...)) }

// drain takes up to credit messages. The broker's flow proves that no other delivery follows.
func (l *rawLink) drain(credit int) { l.credit(credit, with{"drain": true}) }

// transferFrame returns the first frame of a new delivery.
func (l *rawLink) transferFrame(fields ...with) composite {
	id := l.nextDelivery
	l.nextDelivery++
	l.deliveryCount++
	return compose("transfer", append([]with{{"handle": l.handle, "delivery-id": id,
		"delivery-tag": fmt.Append(nil, id), "message-format": 0}}, fields...)...)
}

func (l *rawLink) transfer(fields with, sections ...any) {
	l.send(l.transferFrame(fields), sections...)
}

func (l *rawLink) publish(sections ...any) { l.transfer(nil, sections...) }

// proceed sends a continuation frame.
func (l *rawLink) proceed(fields with, payload []byte) {
	l.send(compose("transfer", with{"handle": l.handle}, fields), encoded(payload))
}

func (l *rawLink) detach() { l.send(compose("detach", with{"handle": l.handle, "closed": true})) }

// settle settles the deliveries from first to last.
func (s *rawSession) settle(first, last int, outcome string, fields ...with) {
	p := compose("disposition", with{"role": roleReceiver, "first": first, "settled": true,
		"state": compose(outcome, fields...)})
	if last != first {
		p.fields["last"] = last
	}
	s.send(p)
}
