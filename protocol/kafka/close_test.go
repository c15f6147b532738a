package kafka

import (
	"bytes"
	"context"
	"io"
	"math"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// slowLog is a broker.Log that stores nothing, and whose fsync can be held up.
type slowLog struct {
	broker.Log // nil; the tests do not read
	end        atomic.Uint64
	holds      atomic.Bool
	backlogged atomic.Bool
	held       chan func() // completes one fsync
}

func (l *slowLog) Notify(pos uint64, w interface{ OnDurable(uint64) }) bool {
	if l.holds.Load() {
		l.held <- func() { w.OnDurable(pos + 1) }
		return false
	}
	return true
}

func (l *slowLog) Begin() queue.Append { return nopAppend{l} }
func (l *slowLog) Durable() uint64     { return l.end.Load() + 1 }
func (l *slowLog) Backlogged() bool    { return l.backlogged.Load() }

func (*slowLog) Wait(_ int, stop <-chan struct{}) error {
	<-stop
	return context.Canceled
}

type nopAppend struct{ log *slowLog }

func (a nopAppend) Commit() uint64                                    { return a.log.end.Add(1) }
func (nopAppend) Store(_ []uint64, _ uint8, _, _, _, _ []byte) uint64 { return 0 }
func (nopAppend) Control(uint8, uint64, uint64, uint64)               {}
func (nopAppend) Release(uint64, uint32)                              {}

// newSlowFixture returns a fixture with the topic "t", whose log holds up every fsync.
func newSlowFixture(t *testing.T) (*fixture, *slowLog) {
	log := &slowLog{held: make(chan func(), 100)}
	f := newFixture(t, broker.Options{Log: log}, Options{})
	f.addTopic("t", 1)
	log.holds.Store(true)
	return f, log
}

func TestCloseAcknowledgesBatchesInFlight(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"connection": func(f *fixture) { f.registry.CloseConnections("test") },
		"node":       func(f *fixture) { go f.server.Shutdown(f.t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, log := newSlowFixture(t)
				c, r := f.connect(), produceRequest("t", 0, batchOf("a"))
				c.send(r)
				c.send(r)
				synctest.Wait()
				end(f)
				time.Sleep(lastBatchesTimeout / 2)
				(<-log.held)()
				testkit.Equal(t, "Produce", produceResult(receive[*kmsg.ProduceResponse](c, r)), "0")
				// The second fsync takes too long. Its batch will be stored, so it must not get an error.
				c.expectDisconnect()
			})
		})
	}
}

// A socket that is closed with unread input resets the connection, which can discard its last responses.
func TestCloseWithUnreadRequestsDoesNotReset(t *testing.T) {
	f, log := newSlowFixture(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testkit.Check(t, err)
	f.serve(l)
	c, r := f.connect(), produceRequest("t", 0, batchOf("a"))
	c.send(r)
	c.send(&kmsg.MetadataRequest{}) // the reader stops at this request
	sync := <-log.held
	c.write(bytes.Repeat(encodeRequest(&kmsg.MetadataRequest{}, 3), baseBufferSize/16))
	f.registry.CloseConnections("test")
	testkit.Eventually(t, "the connection is closed", func() bool { return len(f.registry.Connections()) == 0 })
	sync()
	_, err = io.Copy(io.Discard, c.nc)
	testkit.Check(t, err)
}

// An acknowledgement can also be on its way when no batch is in flight any more.
func TestCloseAfterTheLastAcknowledgementDoesNotReset(t *testing.T) {
	f := startFixture(t, Options{})
	f.addTopic("t", 1)
	c := f.connect()
	c.expectProduce("t", 0, batchOf("a"), "0")
	c.write(append(requestStart(math.MaxUint32, kmsg.Metadata), make([]byte, 2*baseBufferSize)...))
	_, err := io.Copy(io.Discard, c.nc)
	testkit.Check(t, err)
}

func TestUnansweredRequestsShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total, clients, requests = 200 << 10, 4, 20
		f, log := newSlowFixture(t)
		f.broker.Budgets.SetWatermark(16 * total)
		r := produceRequest("t", 0, batchOf(strings.Repeat("x", total/10)))
		for range clients {
			c := f.connect()
			go c.nc.Write(bytes.Repeat(encodeRequest(r, 1), requests))
			go io.Copy(io.Discard, c.nc)
			synctest.Wait()
		}
		if n := f.produced().Published; n < 10 || n > 10+clients {
			t.Errorf("%d requests are unanswered, want 10 and at most one more for each client", n)
		}
		log.holds.Store(false)
		for len(log.held) > 0 {
			(<-log.held)()
		}
		synctest.Wait()
		testkit.Equal(t, "confirmed records", f.produced().Confirmed, clients*requests)
		f.broker.Budgets.SetWatermark(1)
		testkit.Equal(t, "bytes remain counted", f.broker.Budgets.Unconfirmed.Exhausted(), false)
	})
}

func TestPausedPartitionStaysInUse(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		expect := func(consumers int, inUse bool) {
			t.Helper()
			synctest.Wait()
			q, _ := f.broker.Views.Queue("/", "t-1")
			testkit.Equal(t, "consumers", q.Consumers, consumers)
			testkit.Equal(t, "in use", f.broker.PeerBackend().HasReaders(q.ID), inUse)
		}
		c := f.connect()
		c.expectFetch(fetchRequest("t", 0, 0), ";;")
		c.expectProduce("t", 1, batchOf("a", "b"), "0")
		testkit.Equal(t, "lag", f.registry.Channels()[0].Consumers[1].Status.Lag, 2)
		for _, consumers := range []int{1, 0} {
			time.Sleep(partitionLifetime / 2)
			c.expectFetch(fetchRequest("t", 0), ";")
			expect(consumers, true)
		}
		c.expectFetch(fetchRequest("t", 0, 2), ";;")
		time.Sleep(partitionLifetime)
		expect(1, true)
		testkit.Equal(t, "an idle consumer is active", f.registry.Channels()[0].Consumers[1].Active, false)
		f.registry.CloseConnections("")
		time.Sleep(time.Minute)
		expect(0, false)
	})
}
