package mqtttest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

// Session is a client with a persistent session, which keeps its state across connections as the specifications
// require. It reuses each packet identifier as early as they allow, so that stale state in a server loses a message.
// Set the exported fields before the first connection. Its methods are safe for concurrent use, but only one Serve or
// Roam may run at a time.
type Session struct {
	ID      string
	Version Version
	Bridge  bool
	Filter  string        // if set, the client subscribes to it with QoS 2, until it has got one SUBACK
	Window  int           // limits the unfinished messages in each direction
	Silence time.Duration // after which the client abandons a connection

	Logf   func(format string, a ...any) // receives every packet
	Errorf func(format string, a ...any) // receives the server's violations of the protocol
	// OnAnswer, if set, is called once for each published message that the server accepts or refuses.
	OnAnswer func(p Packet, accepted bool)
	// OnResend, if set, is called whenever the client sends a message again.
	OnResend func(p Packet)
	// OnPublish, if set, is called for each PUBLISH, even a resent one. An error ends the connection.
	OnPublish func(p Packet) error

	// These fields belong to Serve.
	established bool
	unreleased  map[uint16]string // the payloads of received messages that wait for PUBREL

	mu         sync.Mutex    // guards the fields below
	wake       chan struct{} // tells the current connection about waiting
	waiting    []Packet      // never sent
	unfinished []Packet      // the PUBLISH and PUBREL packets that a new connection resends
	subscribed bool
	accepted   []string
	received   []string
}

// Publish sends p with QoS 2, as soon as there is a connection with room in its window.
func (s *Session) Publish(p Packet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.Type, p.QoS = Publish, 2
	s.waiting = append(s.waiting, p)
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Pending returns how many messages and subscriptions the server has not completed.
func (s *Session) Pending() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.waiting) + len(s.unfinished)
	if s.Filter != "" && !s.subscribed {
		n++
	}
	return n
}

// Accepted returns the payloads that have got a PUBREC without an error.
func (s *Session) Accepted() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.accepted)
}

// Received returns the payloads that an application would have got.
func (s *Session) Received() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.received)
}

// Compare returns the payloads of want that got lacks, and those that got has more than once.
func Compare(got, want []string) (missing, repeated []string) {
	copies := map[string]int{}
	for _, payload := range got {
		if copies[payload]++; copies[payload] == 2 {
			repeated = append(repeated, payload)
		}
	}
	return slices.DeleteFunc(slices.Clone(want), func(payload string) bool { return copies[payload] > 0 }), repeated
}

// Roam connects to addresses[first], and to the next address whenever a connection ends, until ctx ends or stop
// is called.
func (s *Session) Roam(ctx context.Context, addresses []string, first int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for i := first; ctx.Err() == nil; i++ {
			address := addresses[i%len(addresses)]
			s.Logf("%s leaves %s: %v", s.ID, address, s.Serve(ctx, address))
			select {
			case <-ctx.Done():
			case <-time.After(300 * time.Millisecond):
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// Serve runs one connection as guest, until it fails or ctx ends. It never sends DISCONNECT.
func (s *Session) Serve(ctx context.Context, address string) error {
	nc, err := testkit.DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	var reading sync.WaitGroup
	defer reading.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(ctx, func() { _ = nc.Close() })
	packets, wake := make(chan Packet), make(chan struct{}, 1)
	reading.Go(func() { cancel(s.read(ctx, nc, packets)) })
	s.mu.Lock()
	s.wake = wake
	s.mu.Unlock()

	s.Logf("%s connects to %s", s.ID, address)
	out := []Packet{{Type: Connect, ClientID: s.ID, UserName: "guest", Password: "guest", Bridge: s.Bridge,
		Properties: Properties{Int(SessionExpiry, 86400), Int(ReceiveMaximum, uint32(s.Window))}}}
	for connected := false; ; {
		if err := s.write(nc, out); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-wake:
			out = nil
		case p := <-packets:
			if out, err = s.handle(p); err != nil {
				return err
			}
			connected = true
		}
		if connected {
			out = append(out, s.fillWindow()...)
		}
	}
}

func (s *Session) read(ctx context.Context, nc net.Conn, packets chan<- Packet) error {
	for in := bufio.NewReader(nc); ; {
		_ = nc.SetReadDeadline(time.Now().Add(s.Silence)) // the read reports a closed connection
		b, err := ReadFrame(in)
		if err != nil {
			return err
		}
		p, err := Decode(b, s.Version)
		if err = errors.Join(err, CheckFromServer(p, s.Version)); err != nil {
			s.Errorf("%s got the invalid packet %v: %v", s.ID, p, err)
			return err
		}
		select {
		case packets <- p:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *Session) write(nc net.Conn, packets []Packet) (err error) {
	var b []byte
	for _, p := range packets {
		s.Logf("%s sends %v", s.ID, p)
		if p.Dup && s.OnResend != nil {
			s.OnResend(p)
		}
		b = append(b, p.Encode(s.Version)...)
	}
	if len(b) > 0 {
		_, err = nc.Write(b)
	}
	return err
}

func (s *Session) fillWindow() (out []Packet) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.waiting) > 0 && len(s.unfinished) < s.Window {
		p := s.waiting[0]
		for p.ID = 1; s.indexLocked(p.ID) >= 0; p.ID++ {
		}
		out = append(out, p)
		p.Dup = true
		s.waiting, s.unfinished = s.waiting[1:], append(s.unfinished, p)
	}
	return out
}

func (s *Session) indexLocked(id uint16) int {
	return slices.IndexFunc(s.unfinished, func(p Packet) bool { return p.ID == id })
}

// handle returns the responses to a packet. It holds the mutex during the callbacks.
func (s *Session) handle(p Packet) (out []Packet, err error) {
	s.Logf("%s gets %v", s.ID, p)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case p.Type == Connack && p.Code == 0:
		return s.resumeLocked(p.SessionPresent), nil
	case p.Type == Suback && p.Codes[0] < 0x80:
		s.subscribed = true
		return nil, nil
	case p.Type == Publish:
		if out = s.receiveLocked(p); s.OnPublish != nil {
			err = s.OnPublish(p)
		}
		return out, err
	case p.Type == Pubrel:
		complete := Packet{Type: Pubcomp, ID: p.ID}
		if _, known := s.unreleased[p.ID]; !known {
			complete.Code = 0x92
		}
		delete(s.unreleased, p.ID)
		return []Packet{complete}, nil
	case p.Type == Pubrec, p.Type == Pubcomp:
		return s.advanceLocked(p), nil
	}
	return nil, fmt.Errorf("got %v", p)
}

func (s *Session) resumeLocked(present bool) []Packet {
	if !s.established {
		s.established, s.unreleased = true, map[uint16]string{}
	} else if !present {
		s.Errorf("%s has lost its session", s.ID)
	}
	out := slices.Clone(s.unfinished)
	if s.Filter != "" && !s.subscribed {
		out = append(out, Packet{Type: Subscribe, ID: 65535, Filters: []Filter{{Topic: s.Filter, QoS: 2}}})
	}
	return out
}

func (s *Session) receiveLocked(p Packet) []Packet {
	if first, resent := s.unreleased[p.ID]; !resent {
		s.received = append(s.received, p.Payload)
	} else if first != p.Payload || !p.Dup || p.QoS != 2 {
		s.Errorf("%s got %v while %.60q with that identifier waits for PUBREL", s.ID, p, first)
	}
	switch p.QoS {
	case 0:
		return nil
	case 1:
		return []Packet{{Type: Puback, ID: p.ID}}
	}
	s.unreleased[p.ID] = p.Payload
	return []Packet{{Type: Pubrec, ID: p.ID}}
}

// advanceLocked handles PUBREC and PUBCOMP.
func (s *Session) advanceLocked(ack Packet) (out []Packet) {
	i := s.indexLocked(ack.ID)
	if i < 0 || (s.unfinished[i].Type == Publish) != (ack.Type == Pubrec) {
		s.Errorf("%s got %v, which answers nothing", s.ID, ack)
		return nil
	}
	sent := s.unfinished[i]
	if ack.Type == Pubrec && s.OnAnswer != nil {
		s.OnAnswer(sent, ack.Code < 0x80)
	}
	if ack.Type == Pubcomp || ack.Code >= 0x80 {
		s.unfinished = slices.Delete(s.unfinished, i, i+1)
		return nil
	}
	s.accepted, s.unfinished[i] = append(s.accepted, sent.Payload), Packet{Type: Pubrel, ID: ack.ID}
	return []Packet{s.unfinished[i]}
}
