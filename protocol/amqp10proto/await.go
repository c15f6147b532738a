package amqp10proto

import (
	"bytes"
	"sync"

	"github.com/leveretmq/leveret/protocol/amqp10proto/wire"
)

// An attach or a management request may wait for the disk, the cluster or an authorization backend. It runs on a
// goroutine of its own, and its channel is parked meanwhile: the reader defers that channel's frames and continues with
// the other sessions and with heartbeats. Deliveries and confirms of the parked session continue too.

// maxParkedBytes is the size of a connection's deferred frames from which the reader stops reading.
const maxParkedBytes = 1 << 20

// frameOverhead is what a deferred frame counts in addition to its body.
const frameOverhead = 64

type parkedChannel struct {
	waits  int      // the running operations, and an alarm that holds the first frame
	frames [][]byte // deferred frame bodies, oldest first
}

// requests holds the work that other goroutines have left for the reader.
type requests struct {
	mu   sync.Mutex // guards list
	list []func() error
}

// post makes the reader run f soon, even if the connection closes first. An error closes the connection. Any goroutine
// may call post, with any lock held.
func (c *conn) post(f func() error) {
	c.requests.mu.Lock()
	c.requests.list = append(c.requests.list, f)
	c.requests.mu.Unlock()
	c.in.Wake()
}

// runRequests runs all posted functions, and returns the first error.
func (c *conn) runRequests() (first error) {
	c.requests.mu.Lock()
	list := c.requests.list
	c.requests.list = nil
	c.requests.mu.Unlock()
	for _, f := range list {
		if err := f(); first == nil {
			first = err
		}
	}
	return first
}

// await runs work on another goroutine, where it must not touch what the reader owns. The reader then calls finish,
// even if the session has ended by then, and handles the deferred frames. An error closes the connection. The reader
// may call unpark to handle the frames earlier.
func (s *session) await(work func(), finish func() error) (unpark func() error) {
	c, unpark := s.conn, s.park()
	c.operations++
	c.in.BeginOperation()
	c.base.Go(func() { // ends when the broker responds or gives up
		work()
		c.post(func() error {
			c.operations--
			c.in.EndOperation()
			if err := finish(); err != nil {
				return err
			}
			return unpark()
		})
	})
	return unpark
}

// park defers the frames of the session's channel until the reader calls unpark.
func (s *session) park() (unpark func() error) {
	c := s.conn
	p := c.parked[s.channel]
	if p == nil {
		p = new(parkedChannel)
		if c.parked == nil {
			c.parked = make(map[uint16]*parkedChannel)
		}
		c.parked[s.channel] = p
	}
	p.waits++
	unparked := false
	return func() error {
		if unparked { // p may wait for another operation by now
			return nil
		}
		unparked, p.waits = true, p.waits-1
		return c.unpark(s.channel, p)
	}
}

func (c *conn) deferFrame(f wire.Frame) {
	p := c.parked[f.Channel]
	p.frames = append(p.frames, bytes.Clone(f.Body))
	c.countParked(len(f.Body) + frameOverhead)
}

// unpark handles deferred frames until one of them parks the channel again.
func (c *conn) unpark(channel uint16, p *parkedChannel) error {
	for c.running && p.waits == 0 && len(p.frames) > 0 {
		body := p.frames[0]
		p.frames[0], p.frames = nil, p.frames[1:]
		c.countParked(-len(body) - frameOverhead)
		if err := c.dispatch(channel, body); err != nil {
			return err
		}
	}
	if p.waits == 0 {
		delete(c.parked, channel)
	}
	return nil
}

// finishAwaited waits for the operations of a closed connection, whose finish functions undo them.
func (c *conn) finishAwaited() {
	c.base.WaitForHelpers()
	_ = c.runRequests() // the connection is closed already
}

// wait turns a call with a callback into one that blocks.
func wait(call func(reply func(error))) error {
	done := make(chan error, 1)
	call(func(err error) { done <- err })
	return <-done
}

// waitFor is wait for a call that has a result.
func waitFor[T any](call func(reply func(T, error))) (result T, err error) {
	err = wait(func(reply func(error)) {
		call(func(v T, err error) {
			result = v
			reply(err)
		})
	})
	return result, err
}

func (c *conn) countParked(bytes int) {
	c.parkedBytes += bytes
	c.srv.opt.Broker.Budgets.BlockedPublishes.Add(bytes)
}

// parkedFull reports whether the reader must stop reading until deferred frames have been handled.
func (c *conn) parkedFull() bool {
	return c.parkedBytes > c.srv.opt.Broker.Budgets.BlockedPublishes.PerClient(maxParkedBytes)
}
