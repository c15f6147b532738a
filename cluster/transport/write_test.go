package transport

import (
	"bytes"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"
)

// The receiver reads nothing until the socket is full, so one inline write is partial.
func TestInlineWritesKeepTheOrderWhenTheSocketIsFull(t *testing.T) {
	const size, maxFrames = maxRecordSize - 1000, 5000
	full, received, up := make(chan struct{}), make(chan []byte, maxFrames+100), make(chan *Peer, 1)
	b := loopback(t, Options{Name: "b", Handle: func(_ *Peer, _ byte, body []byte) {
		<-full
		received <- bytes.Clone(body)
	}})
	loopback(t, Options{Name: "a", OnUp: func(p *Peer) { up <- p }}).Peer("b", b.Addr().String())
	p := <-up
	body := func(i int) []byte {
		return binary.BigEndian.AppendUint32(bytes.Repeat([]byte{byte(i)}, size), uint32(i))
	}
	sent := 0
	// The first frames that stay unsent show that the socket is full.
	for backlog := 0; backlog < 20*size && sent < maxFrames; sent++ {
		if p.writer.mu.TryLock() {
			p.writer.lastWrite = time.Time{}
			p.writer.mu.Unlock()
		}
		if err := p.SendNow(0, appending(body(sent))); err != nil {
			t.Fatal(err)
		}
		p.mu.Lock()
		backlog = p.active.unsentBytes()
		p.mu.Unlock()
	}
	close(full)
	for i := range sent {
		if got := <-received; !bytes.Equal(got, body(i)) {
			t.Fatalf("frame %d of %d is corrupt or out of order", i, sent)
		}
	}
}

// Pings must not keep a node in the cluster that no longer handles frames.
func TestPeerFailsOverFromAHungHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		p := newPair(t, nil, Options{}, Options{Handle: func(*Peer, byte, []byte) { <-resume }})
		defer p.close()
		defer close(resume)
		if err := p.toB.Send(0, appending(nil)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(9 * time.Second)
		p.atA.expect(t)
		time.Sleep(4 * time.Second)
		synctest.Wait()
		if events := p.atA.entries; len(events) == 0 || events[0][:len("suspect")] != "suspect" {
			t.Errorf("the sender's events are %q, want the peer to be suspect", events)
		}
	})
}
