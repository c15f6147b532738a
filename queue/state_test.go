package queue

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// commandLog generates a random but valid command sequence. It applies the commands to a scratch
// state to learn the slots and sequence numbers.
func commandLog(seed uint64, config config, n int) []command {
	r := rand.New(rand.NewPCG(seed, 6))
	s := newState(config, new(blockPools), func(uint32) bool { return true })
	var fx effects
	var log []command
	var slots []uint32
	now := int64(0)
	for len(log) < n {
		now += r.Int64N(50)
		c := command{Now: now, Kind: doEnqueue, Size: 10, Loc: r.Uint64N(1000) + 1, TTL: r.Int64N(2000) - 1000,
			Meta: uint32(r.IntN(4))<<priorityShift | headMeta(r.IntN(10)),
			Key:  &dedupKey{Value: string(rune('a' + r.IntN(10)))}}
		if config.MaxPriority == 0 {
			c.Meta &= maxHeadSize << headShift
		}
		if len(slots) > 0 {
			c.Slot = slots[r.IntN(len(slots))]
		}
		switch k := r.IntN(20); {
		case k < 6:
		case k < 8:
			c.Kind, c.Consumer = doAttach, &consumerSpec{Prefetch: r.IntN(4), Priority: r.Int32N(3),
				NoAck: k == 6, Shared: r.IntN(2) == 0}
		case len(slots) == 0 || k == 8:
			c.Kind = []Kind{doPurge, doTick, doTouch}[r.IntN(3)]
			c.From = 1
		case k < 12:
			c.Kind = []Kind{doOpen, doOpen, doBlock}[r.IntN(3)]
		case k == 12:
			c.Kind = []Kind{doDetach, doRelease}[r.IntN(2)]
		default:
			c.Kind = []Kind{doSent, doSent, Settle, Discard, Requeue, Nack, Reject}[r.IntN(7)]
			c.From = 1 + r.Uint64N(20)
			c.To = c.From + r.Uint64N(10)
		}
		s.Apply(&c, &fx)
		log = append(log, c)
		if c.Kind == doAttach && !fx.Refused {
			slots = append(slots, fx.Slot)
		}
		if c.Kind == doRelease {
			for i := range slots {
				if slots[i] == c.Slot {
					slots = append(slots[:i], slots[i+1:]...)
					break
				}
			}
		}
		for _, d := range fx.DeadLetters {
			log = append(log, command{Kind: doDeadLettered, From: d.Seq, Now: now})
			var none effects
			s.Apply(&log[len(log)-1], &none)
		}
	}
	return log
}

// TestStateIsDeterministic checks that two state machines that apply the same commands produce the
// same effects.
func TestStateIsDeterministic(t *testing.T) {
	for name, config := range map[string]config{
		"plain": {TTL: 500, Expires: 1000, DeadLetter: true, AutoDelete: true},
		"priorities": {TTL: 500, DeadLetter: true, MaxPriority: 3, Limit: &Limit{Length: 5, Bytes: 30},
			ExpireAnywhere: true},
		"quorum": {TTL: -1, Quorum: true, CountRequeues: true, DeliveryLimit: -1,
			Limit: &Limit{Length: 8, Bytes: 1000, Overflow: RejectPublishDLX}, ConsumerTimeout: 3000},
		"retry": {TTL: 900, DeadLetter: true, CountRequeues: true, DeliveryLimit: 2,
			Retry: &DelayedRetry{Min: 100, Jitter: 50}, SingleActive: true},
		"keys": {TTL: -1, Dedup: &Deduplication{Enabled: true, Size: 5, TTL: 300}},
	} {
		t.Run(name, func(t *testing.T) { checkDeterministic(t, config) })
	}
}

func checkDeterministic(t *testing.T, config config) {
	for seed := range testkit.Seeds[uint64](0, 30, 10) {
		log := commandLog(seed, config, 500)
		a := newState(config, new(blockPools), func(uint32) bool { return true })
		b := newState(config, new(blockPools), func(uint32) bool { return true })
		for i := range log {
			var fa, fb effects
			a.Apply(&log[i], &fa)
			b.Apply(&log[i], &fb)
			if !reflect.DeepEqual(fa, fb) {
				t.Fatalf("seed %d command %d %+v:\n%+v\n%+v", seed, i, log[i], fa, fb)
			}
			checkState(t, a)
		}
	}
}

// checkState recomputes the state machine's counts and checks its invariants.
func checkState(t *testing.T, s *state) {
	t.Helper()
	var n [4]int
	timed, bytes := 0, int64(0)
	for seq, e := s.index.nextLive(1); e != nil; seq, e = s.index.nextLive(seq + 1) {
		n[e.meta&statusMask]++
		if e.meta&metaHasDeadline != 0 {
			timed++
		}
		if e.meta&statusMask == statusReady {
			bytes += e.bodySize()
		}
	}
	unacked, consumers := 0, 0
	for _, cs := range s.consumers {
		if cs == nil {
			continue
		}
		unacked += cs.outstanding
		if cs.level != nil {
			consumers++
		}
		if cs.prefetch > 0 && !cs.noAck && cs.outstanding > int(cs.prefetch) {
			t.Fatalf("consumer with prefetch %d has %d unacked", cs.prefetch, cs.outstanding)
		}
		if cs.canReceive() && !cs.listed {
			t.Fatalf("consumer %d can receive but is not in the rotation", cs.slot)
		}
		if s.ready > 0 && cs.canReceive() {
			t.Fatalf("%d messages are ready although a consumer can receive", s.ready)
		}
	}
	want := fmt.Sprint(s.ready, s.unacked, s.leaving+s.delayed, s.timed, s.readyBytes, s.unacked, s.consumerCount)
	equal(t, fmt.Sprint(n[statusReady], n[statusUnacked], n[statusLeaving], timed, bytes, unacked, consumers), want)
}

// runScript applies commands to a new state and returns a summary of each command's effects.
func runScript(config config, commands ...command) (s *state, shown []string) {
	s = newState(config, new(blockPools), nil)
	var fx effects
	for i := range commands {
		s.Apply(&commands[i], &fx)
		var line []string
		for _, g := range fx.Removed {
			line = append(line, fmt.Sprint("gone ", g.Seq))
		}
		for _, d := range fx.DeadLetters {
			line = append(line, fmt.Sprint(d.Reason, " ", d.Seq))
		}
		for _, slot := range fx.Touched {
			line = append(line, fmt.Sprint("send ", slot))
		}
		for name, on := range map[string]bool{"unused": fx.AutoDelete, "expired": fx.QueueExpired,
			"refused": fx.Refused} {
			if on {
				line = append(line, name)
			}
		}
		shown = append(shown, strings.Join(line, " "))
	}
	return s, shown
}

func TestStateScripts(t *testing.T) {
	enqueue := command{Kind: doEnqueue, Loc: 1, Size: 1, TTL: -1}
	attach := command{Kind: doAttach, Consumer: &consumerSpec{}}
	for _, c := range []struct {
		name   string
		config config
		script []command
		want   string
	}{
		{"publish, deliver, ack", config{TTL: -1},
			[]command{attach, {Kind: doOpen}, enqueue, {Kind: doSent, To: 1}, {Kind: Settle, From: 1, To: 1}},
			"[  send 0  gone 1]"},
		{"no-ack is settled when sent", config{TTL: -1},
			[]command{{Kind: doAttach, Consumer: &consumerSpec{NoAck: true}}, {Kind: doOpen}, enqueue, enqueue,
				{Kind: doSent, To: 2}},
			"[  send 0 send 0 gone 1 gone 2]"},
		{"unsent cannot be settled", config{TTL: -1},
			[]command{attach, {Kind: doOpen}, enqueue, {Kind: Settle, From: 1, To: 9}},
			"[  send 0 ]"},
		{"rejected with and without dead letters", config{TTL: -1, DeadLetter: true},
			[]command{attach, {Kind: doOpen}, enqueue, {Kind: doSent, To: 1}, {Kind: Discard, From: 1, To: 1},
				{Kind: doDeadLettered, From: 1}, {Kind: doDeadLettered, From: 1}},
			"[  send 0  rejected 1 gone 1 ]"},
		{"expiry in order", config{TTL: 10, DeadLetter: true},
			[]command{enqueue, enqueue, {Kind: doTick, Now: 9}, {Kind: doTick, Now: 10}},
			"[   expired 1 expired 2]"},
		{"x-expires", config{TTL: -1, Expires: 10},
			[]command{{Kind: doTick, Now: 9}, {Kind: doTouch, Now: 9}, {Kind: doTick, Now: 18},
				{Kind: doTick, Now: 19}, {Kind: doTick, Now: 20}},
			"[   expired ]"},
		{"auto-delete", config{TTL: -1, AutoDelete: true},
			[]command{attach, attach, {Kind: doDetach}, {Kind: doRelease}, {Kind: doRelease, Slot: 1}},
			"[    unused]"},
		{"exclusive", config{TTL: -1},
			[]command{{Kind: doAttach, Consumer: &consumerSpec{Exclusive: true}}, attach, {Kind: doAttach},
				{Kind: doRelease}, attach},
			"[ refused   ]"},
		{"withheld", config{TTL: -1},
			[]command{enqueue, enqueue, {Kind: doWithhold, From: 1}, {Kind: doWithhold, From: 7}, attach,
				{Kind: doOpen}, {Kind: doSent, To: 9}, {Kind: Settle, From: 1, To: 9}},
			"[     send 0  gone 2]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, shown := runScript(c.config, c.script...)
			equal(t, shown, c.want)
			checkState(t, s)
		})
	}
}

// TestRecalledIDsAreReused checks that the delivery IDs that a client sees have no gaps.
func TestRecalledIDsAreReused(t *testing.T) {
	s, _ := runScript(config{TTL: -1},
		command{Kind: doEnqueue, Loc: 1, TTL: -1}, command{Kind: doEnqueue, Loc: 1, TTL: -1},
		command{Kind: doEnqueue, Loc: 1, TTL: -1},
		command{Kind: doAttach, Consumer: &consumerSpec{}}, command{Kind: doOpen},
		command{Kind: doSent, To: 1}, command{Kind: doPause, Pause: true})
	cs := s.consumers[0]
	equal(t, []uint64{cs.sent, cs.last, uint64(s.ready)}, "[1 1 2]")
	var fx effects
	s.Apply(&command{Kind: doPause}, &fx)
	equal(t, []uint64{cs.last, cs.seq(2), cs.seq(3)}, "[3 2 3]")
}

// TestManyAcksInAnyOrder acknowledges many deliveries in random order, with unlimited prefetch.
func TestManyAcksInAnyOrder(t *testing.T) {
	const n = 50000
	s := newState(config{TTL: -1}, new(blockPools), nil)
	var fx effects
	s.Apply(&command{Kind: doAttach, Consumer: &consumerSpec{}}, &fx)
	s.Apply(&command{Kind: doOpen}, &fx)
	for range n {
		s.Apply(&command{Kind: doEnqueue, Loc: 1, TTL: -1}, &fx)
		s.Apply(&command{Kind: doSent, To: 1}, &fx)
	}
	for _, id := range rand.New(rand.NewPCG(1, 7)).Perm(n) {
		s.Apply(&command{Kind: Settle, From: uint64(id) + 1, To: uint64(id) + 1}, &fx)
		if len(fx.Removed) != 1 || fx.Removed[0].Seq != uint64(id)+1 {
			t.Fatalf("ack of %d: %+v", id+1, fx.Removed)
		}
	}
	if s.unacked != 0 || !s.consumers[0].unacked.isEmpty() || s.index.blocks.used > 1 {
		t.Fatal("state remains after all messages were acknowledged")
	}
}

// TestRecalledMessagesKeepChannelCredit checks that messages recalled from a consumer, here because
// one is unreadable, do not take channel credit a second time.
func TestRecalledMessagesKeepChannelCredit(t *testing.T) {
	taken := 0
	s := newState(config{TTL: -1}, new(blockPools), func(uint32) bool { taken++; return taken <= 3 })
	var fx effects
	s.Apply(&command{Kind: doAttach, Consumer: &consumerSpec{Shared: true}}, &fx)
	s.Apply(&command{Kind: doOpen}, &fx)
	for range 3 {
		s.Apply(&command{Kind: doEnqueue, TTL: -1}, &fx)
	}
	s.Apply(&command{Kind: doWithhold, From: 2}, &fx)
	if s.unacked != 2 || taken != 3 {
		t.Fatalf("%d messages unacked, %d credits taken", s.unacked, taken)
	}
	s.Apply(&command{Kind: doEnqueue, TTL: -1}, &fx)
	if s.unacked != 3 || taken != 3 {
		t.Fatalf("%d messages unacked, %d credits taken", s.unacked, taken)
	}
}
