package exchange

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// countRoutes routes n messages and counts them by destination. Each must have exactly one
// destination.
func countRoutes(t *testing.T, r Router, n int, msg func(i int) Message) map[uint64]int {
	t.Helper()
	found := map[uint64]int{}
	for i := range n {
		out := r.Route(msg(i), nil)
		if len(out) != 1 {
			t.Fatalf("message %d goes to %v", i, out)
		}
		found[out[0].ID]++
	}
	return found
}

func keyedMessage(i int) Message { return Message{Key: fmt.Append(nil, "key.", i)} }

// checkDistribution fails if a destination's count differs by more than a tenth from what its
// weight predicts.
func checkDistribution(t *testing.T, got map[uint64]int, weights map[uint64]float64) {
	t.Helper()
	total, sum := 0, 0.0
	for id, w := range weights {
		total += got[id]
		sum += w
	}
	for id, w := range weights {
		want := float64(total) * w / sum
		if math.Abs(float64(got[id])-want) > want/10 {
			t.Errorf("destination %d got %d of %d, want about %.0f", id, got[id], total, want)
		}
	}
}

func bindWeights(r Router, weightByID map[uint64]float64) Router {
	for id, w := range weightByID {
		r = r.Bind(Binding{Dest: queue(id), Key: fmt.Sprint(w)})
	}
	return r
}

func TestConsistentHashSpread(t *testing.T) {
	equal, unequal := map[uint64]float64{}, map[uint64]float64{7: 1, 8: 2, 9: 3, 10: 10, 12: 3}
	for id := range uint64(20) {
		equal[id+1] = 1
	}
	for name, weightByID := range map[string]map[uint64]float64{"equal": equal, "unequal": unequal} {
		t.Run(name, func(t *testing.T) {
			r := bindWeights(mustNew(t, consistentHash), weightByID)
			checkDistribution(t, countRoutes(t, r, 200_000, keyedMessage), weightByID)
		})
	}
}

// Adding or removing a destination remaps only that destination's share of the messages.
func TestConsistentHashRemapsMinimally(t *testing.T) {
	weightByID := map[uint64]float64{1: 1, 2: 1, 3: 2, 4: 5}
	before := bindWeights(mustNew(t, consistentHash), weightByID)
	after := before.Bind(Binding{Dest: queue(5), Key: "3"})
	moved := 0
	for i := range 20_000 {
		oldDest, newDest := before.Route(keyedMessage(i), nil)[0], after.Route(keyedMessage(i), nil)[0]
		if oldDest == newDest {
			continue
		}
		if moved++; newDest != queue(5) {
			t.Fatalf("message %d went from %v to %v", i, oldDest, newDest)
		}
	}
	if share := float64(moved) / 20_000; share < 0.20 || share > 0.30 {
		t.Fatalf("%.2f of the messages moved, want 3 in 12", share)
	}
	back := after.Unbind(Binding{Dest: queue(5), Key: "3"})
	if back.Route(keyedMessage(1), nil)[0] != before.Route(keyedMessage(1), nil)[0] {
		t.Fatal("Unbind did not restore the earlier route")
	}
}

// Users depend on which queue a key maps to, so these results must hold in every version.
func TestHashesNeverChange(t *testing.T) {
	for kind, want := range map[string]string{
		consistentHash: "223131333313", modulusHash: "132123322311",
	} {
		t.Run(kind, func(t *testing.T) {
			bindings := []Binding{{Dest: queue(1), Key: "1"}, {Dest: queue(2), Key: "1"}, {Dest: queue(3), Key: "2"}}
			for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 2, 0}} {
				r := mustNew(t, kind)
				for _, i := range order {
					r = r.Bind(bindings[i])
				}
				got := ""
				for i := range len(want) {
					got += fmt.Sprint(r.Route(keyedMessage(i), nil)[0].ID)
				}
				if got != want {
					t.Errorf("bound in the order %v: %s, want %s", order, got, want)
				}
			}
		})
	}
}

// As in RabbitMQ, only one binding of a destination applies.
func TestConsistentHashOneWeight(t *testing.T) {
	r := bindWeights(mustNew(t, consistentHash), map[uint64]float64{1: 1, 2: 5}).Bind(Binding{Dest: queue(1), Key: "9"})
	checkDistribution(t, countRoutes(t, r, 60_000, keyedMessage), map[uint64]float64{1: 1, 2: 5})
	r = r.Unbind(Binding{Dest: queue(1), Key: "1"})
	checkDistribution(t, countRoutes(t, r, 60_000, keyedMessage), map[uint64]float64{1: 9, 2: 5})
}

func TestConsistentHashBy(t *testing.T) {
	props := func(p message.Properties) []byte { return p.Append(nil) }
	all := message.Properties{Flags: 0xFFFC, ContentType: "t", ContentEncoding: "e",
		Headers: message.Table{field("a", "b")}, ReplyTo: "r",
		Expiration: "5", Type: "t", UserID: "u", AppID: "a", ClusterID: "c"}
	cases := map[string]struct {
		args message.Table
		msg  func(i int) Message
	}{
		"header": {message.Table{field("hash-header", "h")}, func(i int) Message {
			return Message{Headers: message.AppendTable(nil,
				message.Table{field("a", int32(i)), field("h", int32(i/2))})[4:]}
		}},
		"correlation_id": {message.Table{field("hash-property", "correlation_id")}, func(i int) Message {
			return Message{Props: props(message.Properties{Flags: message.FlagCorrelationID,
				CorrelationID: fmt.Sprint(i / 2)})}
		}},
		"message_id": {message.Table{field("hash-property", "message_id")}, func(i int) Message {
			p := all
			p.MessageID, p.CorrelationID, p.Timestamp = fmt.Sprint(i/2), fmt.Sprint(i), message.Timestamp(i)
			return Message{Props: props(p)}
		}},
		"timestamp": {message.Table{field("hash-property", "timestamp")}, func(i int) Message {
			p := all
			p.MessageID, p.Timestamp = fmt.Sprint(i), message.Timestamp(i/2)
			return Message{Props: props(p)}
		}},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			r, err := New(consistentHash, Options{Arguments: c.args})
			if err != nil {
				t.Fatal(err)
			}
			if r.KeyOnly() {
				t.Fatal("KeyOnly is true, but routes must not be cached by key")
			}
			r = bindWeights(r, map[uint64]float64{1: 1, 2: 1, 3: 2})
			checkDistribution(t, countRoutes(t, r, 40_000, c.msg), map[uint64]float64{1: 1, 2: 1, 3: 2})
			for i := range 1000 {
				one, two := c.msg(2*i), c.msg(2*i+1)
				two.Key = []byte("another key")
				if a, b := r.Route(one, nil)[0], r.Route(two, nil)[0]; a != b {
					t.Fatalf("messages with the same hashed value go to %v and %v", a, b)
				}
			}
			bare := countRoutes(t, r, 100, keyedMessage)
			if len(bare) != 1 {
				t.Fatal("messages without the hashed value go to several destinations:", bare)
			}
			for _, m := range []Message{c.msg(0), {Props: []byte{0xFF, 0xFF}}, {Headers: []byte("\x01h")}} {
				for cut := range m.Props { // truncated properties must not cause a panic
					r.Route(Message{Props: m.Props[:cut]}, nil)
				}
				if len(r.Route(m, nil)) != 1 {
					t.Fatal("the message was not routed")
				}
			}
		})
	}
}

// As in RabbitMQ, equal values of different types hash differently.
func TestConsistentHashTypes(t *testing.T) {
	source := hashSource{header: "h"}
	seen := map[uint64]any{}
	for _, v := range []any{int32(1), int64(1), int16(1), "1", true, 1.0, nil} {
		hash := source.hash(Message{Headers: message.AppendTable(nil, message.Table{field("h", v)})[4:]})
		if old, again := seen[hash]; again {
			t.Errorf("%T(%v) and %T(%v) have the same hash", v, v, old, old)
		}
		seen[hash] = v
	}
}

func TestRandom(t *testing.T) {
	for _, kind := range []string{randomType, localRandomType} {
		t.Run(kind, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(1, 1))
			r, err := New(kind, Options{Rand: rnd.Uint64})
			if err != nil {
				t.Fatal(err)
			}
			if out := r.Route(Message{}, nil); len(out) != 0 {
				t.Fatal("nothing is bound, routed to", out)
			}
			for id := range uint64(3) {
				r = r.Bind(Binding{Dest: queue(id + 1)})
			}
			same := func(int) Message { return Message{Key: []byte("k")} }
			checkDistribution(t, countRoutes(t, r, 30_000, same), map[uint64]float64{1: 1, 2: 1, 3: 1})
			// As in RabbitMQ, each binding is equally likely, not each destination.
			r = r.Bind(Binding{Dest: queue(1), Key: "y"}).Bind(Binding{Dest: queue(1), Key: "z"})
			checkDistribution(t, countRoutes(t, r, 30_000, same), map[uint64]float64{1: 3, 2: 1, 3: 1})
			r = r.Unbind(Binding{Dest: queue(2)}).Unbind(Binding{Dest: queue(4)})
			checkDistribution(t, countRoutes(t, r, 30_000, same), map[uint64]float64{1: 3, 3: 1})
		})
	}
}

func TestModulusSpread(t *testing.T) {
	r := mustNew(t, modulusHash)
	for id := range uint64(3) {
		r = r.Bind(Binding{Dest: queue(id + 1), Key: "x"})
	}
	r = r.Bind(Binding{Dest: queue(1), Key: "y"})
	checkDistribution(t, countRoutes(t, r, 60_000, keyedMessage), map[uint64]float64{1: 2, 2: 1, 3: 1})
}

// Earlier versions of a Router do not change, and the first calls of Route may be concurrent.
func TestPickersAreImmutable(t *testing.T) {
	for _, kind := range []string{consistentHash, modulusHash, randomType} {
		t.Run(kind, func(t *testing.T) {
			one := mustNew(t, kind).Bind(Binding{Dest: queue(1), Key: "1"})
			again := one.Bind(Binding{Dest: queue(1), Key: "1"}).Unbind(Binding{Dest: queue(1), Key: "2"})
			if len(again.Route(Message{}, nil)) != 1 {
				t.Fatal("Bind is not idempotent")
			}
			two := one.Bind(Binding{Dest: queue(2), Key: "1"})
			var wg sync.WaitGroup
			for range 4 {
				wg.Go(func() {
					for i := range 100 {
						if out := one.Route(keyedMessage(i), nil); !slices.Equal(out, []Dest{queue(1)}) {
							t.Errorf("routes to %v", out)
						}
						two.Route(keyedMessage(i), nil)
					}
				})
			}
			wg.Wait()
			if out := one.Unbind(Binding{Dest: queue(1), Key: "1"}).Route(Message{}, nil); len(out) != 0 {
				t.Fatal("unbound, routes to", out)
			}
		})
	}
}
