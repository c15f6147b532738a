// Package raw10 sends and receives encoded AMQP 1.0 messages, for tests that compare their bytes.
package raw10

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	amqp091 "github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/protocol/amqp10proto/client"
	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

const timeout = 90 * time.Second

// Head is a durable header and the message annotation x-mine.
const Head = "\x00\x53\x70\xc0\x02\x01\x41" + "\x00\x53\x72\xc1\x0c\x02\xa3\x06x-mine\xa1\x01a"

// BareMessages returns messages that a conversion or a second encoding would change, with bodies of each kind.
func BareMessages() [][]byte {
	const (
		properties = "\x00\x53\x73\xd0\x00\x00\x00\x15\x00\x00\x00\x04" +
			"\x80\x00\x00\x00\x00\x00\x00\x00\x07\x40\x40\xb1\x00\x00\x00\x01s"
		application = "\x00\x53\x74\xc1\x0f\x04\xa1\x01z\xa3\x01y\xa1\x01a\x70\x00\x00\x00\x01"
		footer      = "\x00\x53\x78\xc1\x09\x02\xa3\x03x-f\xa0\x01\xff"
	)
	data := func(size int) string {
		return string(amqp10.AppendBinary([]byte("\x00\x53\x75"), bytes.Repeat([]byte("0123456"), size/7)))
	}
	var all [][]byte
	for _, body := range []string{data(0), data(7) + footer, data(7) + data(14), "\x00\x53\x77\xa3\x03sym" + footer,
		"\x00\x53\x76\xc0\x02\x01\x41\x00\x53\x76\x45", data(300_000) + footer, data(200_000) + data(200_000)} {
		all = append(all, []byte(properties+application+body))
	}
	return all
}

// Message is a received message.
type Message struct {
	amqp10.Message
	Encoded []byte
}

// Bare returns the bare message and the footer.
func (m *Message) Bare() []byte { return m.Encoded[m.BareStart:] }

// Get returns the value of a key of a map section.
func Get(section amqp10.Value, key string) amqp10.Value {
	for e := section.Elements(); e.Len() > 0; {
		if k, v := e.Next(), e.Next(); string(k.Bytes()) == key {
			return v
		}
	}
	return amqp10.Value{}
}

// handler implements client.Handler. Its channels hold all events of a test.
type handler struct {
	messages chan []byte
	accepted chan int
	credited chan struct{}
	failed   chan error
}

func (h *handler) WaitForSpace(int)                         {}
func (h *handler) Cancelled()                               {}
func (h *handler) Blocked(string)                           {}
func (h *handler) Deliver(_ uint64, encoded []byte, _ bool) { h.messages <- slices.Clone(encoded) }
func (h *handler) Credited()                                { offer(h.credited, struct{}{}) }
func (h *handler) Failed(err error)                         { offer(h.failed, err) }

func (h *handler) Settled(first, last uint64, state wire.State) {
	if state.Code != wire.Accepted {
		h.Failed(fmt.Errorf("message %d is %s", first, wire.Name(state.Code)))
		return
	}
	h.accepted <- int(last - first + 1)
}

func offer[T any](c chan T, v T) {
	select {
	case c <- v:
	default:
	}
}

func dial(t testing.TB, uri string, l client.Link, messages int) (*client.Conn, *handler) {
	t.Helper()
	u, err := amqp091.ParseURI(uri, "/")
	testkit.Check(t, err)
	h := &handler{make(chan []byte, messages), make(chan int, messages), make(chan struct{}, 1), make(chan error, 1)}
	c, err := client.Dial(testkit.WithNetwork(t.Context()), u, client.Options{Link: l, Handler: h})
	testkit.Check(t, err)
	return c, h
}

func await[T any](t testing.TB, h *handler, c chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case err := <-h.failed:
		t.Fatal(err)
	case <-time.After(timeout):
		t.Fatal("timed out waiting for the AMQP 1.0 server")
	}
	return v
}

// Send sends Head followed by each bare message, and waits until all are accepted.
func Send(t testing.TB, uri, address string, bare ...[]byte) {
	t.Helper()
	c, h := dial(t, uri, client.Link{Address: address}, len(bare))
	defer c.Close()
	for i := 0; i < len(bare); {
		blocked, err := c.Send([]byte(Head), bare[i])
		testkit.Check(t, err)
		if c.Flush(); blocked == "" {
			i++
		} else {
			await(t, h, h.credited)
		}
	}
	for n := 0; n < len(bare); {
		n += await(t, h, h.accepted)
	}
}

// Receive waits for n messages and accepts them.
func Receive(t testing.TB, uri, address string, n int) []Message {
	t.Helper()
	c, h := dial(t, uri, client.Link{Address: address, Receiver: true}, n)
	defer c.Close()
	c.Consume(uint16(n))
	all := make([]Message, n)
	for i := range all {
		all[i].Encoded = await(t, h, h.messages)
		testkit.Check(t, all[i].Parse(all[i].Encoded))
	}
	c.Cancel() // or Accept would renew the credit
	c.Accept(uint64(n))
	return all
}

// ExpectBare receives the messages that Send has sent, and checks that they are unchanged.
func ExpectBare(t testing.TB, uri, address string, sent [][]byte) {
	t.Helper()
	for i, m := range Receive(t, uri, address, len(sent)) {
		if !bytes.Equal(m.Bare(), sent[i]) || string(Get(m.MessageAnnotations, "x-mine").Bytes()) != "a" ||
			!new(m.Header.Elements()).Next().Bool() {
			t.Errorf("message %d:\n%.400q\nwant:\n%.400q", i, m.Encoded, sent[i])
		}
	}
}
