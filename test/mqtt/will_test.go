package mqtt

import (
	"testing"
	"time"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func TestWillIsPublishedOnce(t *testing.T) {
	covers{v311: "3.1.2-8 3.1.2-9 3.1.2-10 3.1.2-12 3.1.2-16", v5: "3.1.2-7 3.1.2-8 3.1.2-10 3.1.2-12 3.1.2-14",
		v31: true}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "#", 2)
		for qos := range byte(3) {
			p := withWill(msg("will/t", "\x00\xFF", qos))
			p.CleanStart, p.Properties = false, m.Properties{m.Int(m.SessionExpiry, 60)}
			c := b.dial().Connect(p)
			b.expect(watcher)
			drop(t, c)
			drop(t, b.resume("client")) // the same session, without a will
			got := b.expect(watcher, "\x00\xFF")[0]
			want(t, "topic", got.Topic, "will/t")
			want(t, "QoS", got.QoS, qos)
		}
		b.expect(b.subscriber("late", "#", 1))
	})
}

func TestRetainedWill(t *testing.T) {
	covers{v311: "3.1.2-17", v5: "3.1.2-15", v31: true}.run(t, func(t *testing.T, b *node) {
		drop(t, b.dial().Connect(withWill(retained("will", "gone", 1))))
		want(t, "RETAIN", b.expect(b.subscriber("late", "will", 1), "gone")[0].Retain, true)
	})
}

func TestDisconnectDiscardsTheWill(t *testing.T) {
	covers{v311: "3.1.2-10 3.14.4-3", v5: "3.1.2-10 3.14.4-3", v31: true}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		b.dial().Connect(withWill(msg("will", "discarded", 1))).Disconnect()
		b.expect(watcher)
	})
}

func TestDisconnectWithAnotherCodeKeepsTheWill(t *testing.T) {
	covers{v5: "3.1.2-8"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		for _, code := range []byte{disconnectWithWill, unspecifiedError} {
			c := b.dial().Connect(withWill(msg("will", "gone", 1)))
			c.Send(m.Packet{Type: m.Disconnect, Code: code})
			c.ExpectClose()
			b.expect(watcher, "gone")
		}
	})
}

func TestTakeoverPublishesTheWill(t *testing.T) {
	covers{v311: "3.1.2-8", v5: "3.1.2-8"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		b.dial().Connect(withWill(msg("will", "offline", 1)))
		b.connect("client").Publish(msg("will", "online", 1))
		b.expect(watcher, "offline", "online")
	})
}

func TestWillProperties(t *testing.T) {
	covers{v5: "3.1.2-9 3.1.3-10"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		properties := append(m.Properties{m.Int(m.WillDelay, 0)}, messageProperties...)
		drop(t, b.dial().Connect(withWill(msg("will", "gone", 1, properties...))))
		wantMessageProperties(t, b.expect(watcher, "gone")[0])
	})
}

// withDelayedWill connects "client" with a will that is delayed by a minute.
func (b *node) withDelayedWill(sessionExpiry uint32) *m.Client {
	p := withWill(msg("will", "gone", 1, m.Int(m.WillDelay, 60)))
	p.Properties = m.Properties{m.Int(m.SessionExpiry, sessionExpiry)}
	return b.dial().Connect(p)
}

func TestWillWaitsForItsDelayOrTheEndOfTheSession(t *testing.T) {
	covers{v5: "3.1.2-8"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		for expiry, due := range map[uint32]time.Duration{3600: time.Minute, 10: 10 * time.Second} {
			drop(t, b.withDelayedWill(expiry))
			b.clock.Advance(due - time.Second)
			b.expect(watcher)
			b.clock.Advance(2 * time.Second)
			want(t, "will", watcher.Receive().Payload, "gone")
		}
		drop(t, b.withDelayedWill(0))
		b.expect(watcher, "gone")

		drop(t, b.withDelayedWill(3600))
		b.connect("client") // a clean start ends the session
		want(t, "will", watcher.Receive().Payload, "gone")
		b.clock.Advance(time.Hour)
		b.expect(watcher)
	})
}

func TestReconnectCancelsADelayedWill(t *testing.T) {
	covers{v5: "3.1.3-9"}.run(t, func(t *testing.T, b *node) {
		watcher := b.subscriber("watcher", "will", 1)
		drop(t, b.withDelayedWill(3600))
		b.clock.Advance(59 * time.Second)
		b.resume("client").Disconnect()
		b.clock.Advance(time.Minute)
		b.expect(watcher)

		b.withDelayedWill(3600)
		b.resume("client") // takes over
		b.clock.Advance(2 * time.Minute)
		b.expect(watcher)
	})
}
