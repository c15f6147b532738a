package record

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"strconv"
	"testing"

	"github.com/leveretmq/leveret/protocol/mqtt/takeover"
)

// table is the stored form of a Set.
type table struct {
	heads map[string]Head
	wills map[string]int
	items map[[2]string]string
}

func newTable() *table { return &table{map[string]Head{}, map[string]int{}, map[[2]string]string{}} }

func (t *table) PutHead(id string, h *Head) {
	if delete(t.heads, id); h != nil {
		t.heads[id] = *h
	}
}

func (t *table) PutWill(id string, w *Will) {
	if delete(t.wills, id); w != nil {
		t.wills[id] = w.Size()
	}
}

func (t *table) PutItem(id string, item Item) {
	if delete(t.items, [2]string{id, item.Key}); len(item.Value) > 0 {
		t.items[[2]string{id, item.Key}] = string(item.Value)
	}
}

func (t *table) load() *Set {
	s := NewSet(t, 1<<30)
	for id, h := range t.heads {
		s.RestoreHead(id, h, t.wills[id])
	}
	for key, value := range t.items {
		s.RestoreItem(key[0], Item{key[1], []byte(value)})
	}
	return s
}

var node = Owner{Node: "a"}

func open(id string, epoch uint64, expiry uint32, willBytes int) *Call {
	c := &Call{Verb: Open, ClientID: id, Epoch: takeover.Stamp{Time: epoch}, Owner: node, Expiry: expiry}
	if willBytes > 0 {
		c.Will = &Will{Body: make([]byte, willBytes)}
	}
	return c
}

func (c *Call) then(next Call) *Call {
	next.ClientID, next.Epoch, next.Expiry = c.ClientID, c.Epoch, c.Expiry
	return &next
}

func expect(t *testing.T, s *Set, c *Call, want Outcome) {
	if t.Helper(); s.Apply(c, 1).Outcome != want {
		t.Fatalf("call %d of %s in epoch %d did not have the outcome %d", c.Verb, c.ClientID, c.Epoch.Time, want)
	}
}

func TestFailoversRepetitionsAndStaleCallsChangeNothing(t *testing.T) {
	for seed := range uint64(200) {
		r, calm, rough := rand.New(rand.NewPCG(seed, 0)), newTable(), newTable()
		reference, s := calm.load(), rough.load()
		var stale []*Call
		for epoch := uint64(1); epoch < 10; epoch++ {
			first := open("c", epoch, 60, r.IntN(3))
			first.CleanStart = r.IntN(4) == 0
			calls := []*Call{first}
			for n := range r.Uint64N(5) {
				calls = append(calls, first.then(Call{Verb: Update, Number: n + 1,
					Items: []Item{{strconv.Itoa(r.IntN(3)), make([]byte, r.IntN(3))}}}))
			}
			if r.IntN(2) == 0 {
				calls = append(calls, first.then(Call{Verb: End, PublishWill: r.IntN(2) == 0}))
			}
			for i, c := range calls {
				expect(t, reference, c, Done)
				if expect(t, s, c, Done); r.IntN(3) == 0 {
					s = rough.load()
				}
				for _, again := range calls[r.IntN(i+1) : i+1] {
					s.Apply(again, 1)
				}
				s.Apply(calls[r.IntN(i+1)], 1) // a copy that its repetition has overtaken
				for _, old := range stale {
					expect(t, s, old, Fenced)
				}
				if !reflect.DeepEqual(calm, rough) || s.bytes != reference.bytes ||
					s.Digest(node) != reference.Digest(node) {
					t.Fatalf("seed %d: got %+v, want %+v", seed, rough, calm)
				}
			}
			stale = append(stale, calls...)
		}
		expect(t, s, &Call{Verb: Open, ClientID: "c", Epoch: takeover.Stamp{Time: 10}, CleanStart: true}, NoRecord)
		if s.bytes != 0 || !reflect.DeepEqual(rough, newTable()) {
			t.Fatalf("seed %d: a clean session without a will has left %d bytes: %+v", seed, s.bytes, rough)
		}
	}
}

func TestLostConnections(t *testing.T) {
	rows := newTable()
	s := rows.load()
	for _, id := range []string{"gone", "back", "left"} {
		expect(t, s, open(id, 1, 0, 1), Done)
	}
	lost := s.Connections(node)
	expect(t, s, open("back", 2, 0, 2), Done)
	for _, c := range lost {
		s.Lose(c, 1)
	}
	expect(t, s, open("gone", 1, 0, 0).then(Call{Verb: Update, Number: 1}), Fenced)
	expect(t, s, open("left", 1, 0, 0).then(Call{Verb: End}), Done)
	if !maps.Equal(rows.wills, map[string]int{"gone": 1, "back": 2}) || rows.heads["back"].WillDue != 0 ||
		rows.heads["gone"].WillDue != 1+1000*lostWillDelay {
		t.Errorf("got %+v", rows)
	}
}

func TestLimits(t *testing.T) {
	s, c := newTable().load(), open("c", 1, 60, 0)
	expect(t, s, c, Done)
	large := c.then(Call{Verb: Update, Number: 1, Items: []Item{{"k", make([]byte, MaxItemBytes)}}})
	expect(t, s, large, Full)
	expect(t, s, large, Full)
	expect(t, s, c.then(Call{Verb: Update, Number: 2, Items: []Item{{"k", []byte{1}}}}), Full)
	expect(t, s, c.then(Call{Verb: Update, Number: 3}), Done) // its will must still be published

	for i, want := range []Outcome{Done, Full} {
		s.SetAlarm(true)
		expect(t, s, open(strconv.Itoa(i), 1, 0, alarmBytes/2), want)
	}
	expect(t, s, open("without a will", 1, 60, 0), Done)
	s.SetAlarm(false)
	expect(t, s, open("1", 1, 0, alarmBytes/2), Done)
}

func TestSessionsContinueWhenTheShareShrinks(t *testing.T) {
	s, c := newTable().load(), open("c", 1, 60, 0)
	s.SetShare(4 * recordOverhead)
	expect(t, s, c, Done)
	for i, want := range []Outcome{Done, Done, Full} {
		expect(t, s, open(strconv.Itoa(i), 1, 60, 0), want)
	}
	s.SetShare(1)
	expect(t, s, c.then(Call{Verb: Update, Number: 1, Items: []Item{{"k", []byte{1}}}}), Done)
}

func TestRecordLastsAsLongAsItsQueues(t *testing.T) {
	s, c := newTable().load(), open("c", 1, 1, 0)
	expect(t, s, c, Done)
	expect(t, s, c.then(Call{Verb: Update, Number: 1, HasQueues: true, Items: []Item{{"k", []byte{1}}}}), Done)
	expect(t, s, c.then(Call{Verb: End}), Done)
	if s.Expire("c", true, 1e9) <= 1e9 || s.bytes == 0 {
		t.Error("the record has expired before its queues")
	}
	if a := s.Apply(open("c", 2, 1, 0), 1); a.Resumed || len(a.Items) > 0 {
		t.Errorf("a session whose queues were deleted is resumed: %+v", a)
	}
}

func TestOneResumedSessionMayExceedTheLimit(t *testing.T) {
	s := NewSet(newTable(), 10_000)
	expect(t, s, open("b", 1, 60, 0), Done)
	for i, step := range []struct {
		id    string
		bytes int
		now   int64
		want  Outcome
	}{
		{"a", 8000, 1, Done}, {"b", 1000, 1, Full}, // a new session
		{"b", 1000, 1, Done}, {"b", 1100, exemptMillis, Done}, {"a", 9000, exemptMillis, Full},
		{"a", 9000, 1 + exemptMillis, Done}, {"a", 19_000, 1 + exemptMillis, Full},
	} {
		c := open(step.id, uint64(i+1), 60, 0)
		c.CleanStart = i < 2
		expect(t, s, c, Done)
		c = c.then(Call{Verb: Update, Number: 1, Items: []Item{{"k", make([]byte, step.bytes)}}})
		if got := s.Apply(c, step.now).Outcome; got != step.want {
			t.Fatalf("step %d: got the outcome %d, want %d", i, got, step.want)
		}
	}
}
