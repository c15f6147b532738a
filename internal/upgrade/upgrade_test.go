package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// table returns a table of names and values in turn.
func table(pairs ...any) (t message.Table) {
	for pair := range slices.Chunk(pairs, 2) {
		t = append(t, message.Field{Name: pair[0].(string), Value: pair[1]})
	}
	return t
}

func loadChanges(t *testing.T, cs []meta.Change) (*meta.State, Pending) {
	t.Helper()
	cs = append(meta.New().PutVHost(&meta.VHost{Name: "/"}), cs...)
	slices.SortStableFunc(cs, func(x, y meta.Change) int { return bytes.Compare(x.Key, y.Key) })
	state := meta.New()
	pending, err := Load(state, func(use func(key, value []byte) error) error {
		for _, c := range cs {
			if err := use(c.Key, c.Value); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return state, pending
}

// migrated loads old definitions, and returns the state and the log. It checks that a log entry has the same result,
// and that the stored result needs no further migration.
func migrated(t *testing.T, old []meta.Change) (*meta.State, string) {
	t.Helper()
	state, pending := loadChanges(t, old)
	entry, err := Decode(old)
	if err != nil {
		t.Fatal(err)
	}
	Pending{}.Migrate(meta.New(), entry)
	for d := range state.Definitions() {
		if got := meta.New().Find(entry, d); !reflect.DeepEqual(got, d) {
			t.Errorf("a log entry gives %+v, and the store %+v", got, d)
		}
	}
	var log strings.Builder
	stored, committed := pending.Store(state, slog.New(slog.NewTextHandler(&log, nil)))
	committed()
	if _, again := loadChanges(t, slices.Concat(old, stored)); len(again)+len(pending) > 0 {
		t.Errorf("still pending after the store: %v, %v", again, pending)
	}
	return state, log.String()
}

func TestValues(t *testing.T) {
	for _, c := range []struct {
		want       meta.Definition
		key, value string
	}{
		{&meta.VHost{Name: "/"}, "\x02\x00\x01/", "\x01\x01/"},
		{&meta.VHost{Name: "/", Description: "d"}, "\x02\x00\x01/", "\x02\x01/\x01d\x00\x00\x00\x00"},
		{&meta.User{Name: "u", PasswordHash: "h", Tags: []string{"t"}}, "\x03\x00\x01u", "\x01\x01u\x01h\x00\x01\x01t"},
		{&meta.Permission{User: "u", VHost: "/", Configure: "c", Write: "w", Read: "r"},
			"\x04\x00\x01u\x00\x01/", "\x01\x01u\x01/\x01c\x01w\x01r"},
		{&meta.Exchange{ID: 300, VHost: "/", Name: "x", Kind: "direct", Durable: true},
			"\x05\x00\x01/\x00\x01x", "\x03\xac\x02\x01/\x01x\x06direct\x01\x00\x00\x00\x00"},
		{&meta.Queue{ID: 1, VHost: "/", Name: "q", Durable: true, Arguments: table("a", true)},
			"\x06\x00\x01/\x00\x01q", "\x01\x01\x01/\x01q\x01\x00\x00\x00\x04\x01at\x01"},
		{&meta.Queue{ID: 1, VHost: "/", Name: "q", Durable: true, Pause: meta.Pause{Paused: true}},
			"\x06\x00\x01/\x00\x01q", "\x02\x01\x01/\x01q\x09\x00\x00\x00\x00"},
		{&meta.Queue{ID: 1, VHost: "/", Name: "q", User: "u"},
			"\x06\x00\x01/\x00\x01q", "\x03\x01\x01/\x01q\x00\x00\x00\x00\x00\x01u"},
		{&meta.Binding{VHost: "/", Source: "x", Dest: "q", Key: "k"},
			"\x07\x00\x01/\x00\x01x\x00\x01q\x00\x01q\x00\x01k\x00\x00", "\x01\x01/\x01x\x01q\x01k\x00\x00\x00\x00\x00"},
	} {
		got, err := Decode([]meta.Change{{Key: []byte(c.key), Value: []byte(c.value)}})
		if err != nil || !reflect.DeepEqual(got[c.key], c.want) {
			t.Errorf("got %+v, %v, want %+v", got[c.key], err, c.want)
		}
	}
}

func TestArguments(t *testing.T) {
	const stream, one = "stream", int32(1)
	for name, c := range map[string]struct {
		unflagged meta.Flags
		args      message.Table
		removed   string // "-" if the queue needs no migration
	}{
		"present": {0, table("x-id-by", "type", "x-cancel-by-publish", true, "x-time-histograms", true), "-"},
		"valid": {meta.WorkFlag,
			table("x-group-max-in-flight", one, "x-group-mode", "fair", "x-group-by", "type", "x-max-length", one), ""},
		"risky": {meta.WorkFlag, table("x-id-by", "type", "x-cancel-by-publish", true, "x-history-stream", "h",
			"x-group-by", "type", "x-group-max-length", one), "x-cancel-by-publish,x-history-stream,x-group-max-length"},
		"invalid": {meta.WorkFlag, table("x-group-by", one, "x-group-rate", one, "x-max-in-flight", one),
			"x-group-by,x-group-rate"},
		"conflict":     {meta.WorkFlag, table("x-expire-anywhere", false, "x-group-by", "type"), "x-group-by"},
		"another type": {meta.WorkFlag, table("x-queue-type", stream, "x-id-by", "type"), "x-id-by"},
		"without a flag": {0, table("x-queue-type", stream, "x-stream-max-segment-age", one),
			"x-stream-max-segment-age"},
		"compaction": {meta.CompactionFlag,
			table("x-queue-type", stream, "x-stream-compaction", true, "x-stream-compaction-min-lag", one),
			"x-stream-compaction,x-stream-compaction-min-lag"},
	} {
		t.Run(name, func(t *testing.T) {
			state, log := migrated(t, meta.New().PutQueue(
				&meta.Queue{ID: 1, VHost: "/", Name: "q", Durable: true, Arguments: c.args, Unflagged: c.unflagged}))
			q := state.Queues[meta.Name{VHost: "/", Name: "q"}]
			kept := slices.DeleteFunc(slices.Clone(c.args), func(f message.Field) bool {
				return slices.Contains(strings.Split(c.removed, ","), f.Name)
			})
			if got := without(q.Arguments, message.Array{removedArgument}); !reflect.DeepEqual(got, kept) {
				t.Errorf("got %v, want %v", got, kept)
			}
			for _, got := range []message.Table{Redeclared(q.Arguments, c.args), ImportedArguments(q, c.args)} {
				if !reflect.DeepEqual(got, kept) {
					t.Errorf("the old arguments are compared as %v, want %v", got, kept)
				}
			}
			if (log == "") != (c.removed == "-") || log != "" && !strings.Contains(log, c.removed) {
				t.Errorf("the log is %q, want %q", log, c.removed)
			}
		})
	}
}

func TestImportOfANewQueueLosesOnlyAnInvalidSegmentAge(t *testing.T) {
	got := ImportedArguments(nil, table("x-stream-max-segment-age", "1h", "x-stream-compaction", 1))
	want := table("x-stream-compaction", 1, removedArgument, message.Array{"x-stream-max-segment-age"})
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPolicies(t *testing.T) {
	const all = meta.WorkFlag | meta.CompactionFlag | meta.DedupFlag
	for _, c := range []struct {
		unflagged          meta.Flags
		pattern, old, want string
	}{
		{0, "q", `{"cache-ttl":1,"stream-compaction":true}`, `{"cache-ttl":1,"stream-compaction":true}`},
		{all, "q", `{"delivery-rate":1,"delivery-rate-period":"1s"}`, `{"delivery-rate":1,"delivery-rate-period":1000}`},
		{all, "q", `{"group-by":7,"history-stream":"h","max-in-flight":1}`, `{"max-in-flight":1}`},
		{all, "q", `{"delivery-rate-period":1,"message-ttl":1}`, `{"message-ttl":1}`},
		{all, "q", `{"cache-ttl":"1h","deduplication-header":"id","other":null}`, `{"other":null}`},
		{all, "q", `{"stream-compaction":true}`, `{"queue-version":2}`},
		{all, ".", `{"max-in-flight":1,"max-length-bytes":1}`, `{"max-length-bytes":1}`}, // it must still match s
		{all, ".", `{"max-in-flight":1,"max-length":1}`, `{"max-in-flight":1,"max-length":1}`},
	} {
		old, name := meta.New(), meta.PolicyName{VHost: "/", Name: "p"}
		state, _ := migrated(t, slices.Concat(
			old.PutQueue(&meta.Queue{ID: 1, VHost: "/", Name: "s", Durable: true, Arguments: table("x-queue-type", "stream")}),
			old.PutPolicy(&meta.Policy{PolicyName: name, Pattern: c.pattern, ApplyTo: "all", Definition: []byte(c.old),
				Unflagged: c.unflagged})))
		if got := state.Policies[name].Definition; string(got) != c.want {
			t.Errorf("%s became %s, want %s", c.old, got, c.want)
		}
		imported := func(definition string) json.RawMessage {
			var body struct{ Definition json.RawMessage }
			if err := json.Unmarshal(ImportedPolicy(state, name, fmt.Appendf(nil, `{"definition":%s}`, definition)), &body); err != nil {
				t.Fatal(err)
			}
			return body.Definition
		}
		if got := imported(c.old); !reflect.DeepEqual(decodeDefinition(got), decodeDefinition([]byte(c.want))) {
			t.Errorf("%s is imported as %s, want %s", c.old, got, c.want)
		}
		if edited := `[["cache-ttl",2]]`; string(imported(edited)) != edited {
			t.Errorf("after %s, an edited definition is imported as %s", c.old, imported(edited))
		}
	}
}

func TestLinks(t *testing.T) {
	value := []byte(`{"src-queue":"q"}`)
	approval := `{"digest":"` + meta.LinkDigest(value) + `"}`
	for _, c := range []struct{ component, record, want string }{
		{"shovel", "", `{"paused":true}`},
		{"federation-upstream", `{"digest":"other","revision":1}`, `{"digest":"other","paused":true,"revision":1}`},
		{"shovel", approval, approval},
		{"federation-upstream-set", "", ""},
	} {
		old, name := meta.New(), meta.ParameterName{Component: c.component, VHost: "/", Name: "l"}
		cs := old.PutParameter(&meta.Parameter{ParameterName: name, Value: value})
		if c.record != "" {
			record := &meta.Parameter{ParameterName: meta.LinkRecordName(name), Value: []byte(c.record)}
			cs = append(cs, old.PutParameter(record)...)
		}
		state, log := migrated(t, cs)
		got := ""
		if record := state.Parameters[meta.LinkRecordName(name)]; record != nil {
			got = string(record.Value)
		}
		if got != c.want || (log == "") != (c.record == c.want) {
			t.Errorf("%+v: got %s and the log %q", c, got, log)
		}
	}
}

func TestUnrecordedImport(t *testing.T) {
	stored := &meta.User{PasswordHash: "hash"}
	for _, c := range []struct {
		firstStart bool
		stored     *meta.User
		hash       string
		want       bool
	}{
		{true, stored, "hash", true}, {true, stored, "other", false},
		{true, nil, "", false}, {false, stored, "hash", false},
	} {
		i := UnrecordedImport{FirstStart: c.firstStart}
		if i.NoteUser(c.stored, new("password"), &c.hash); i.Found != c.want {
			t.Errorf("%+v: got %t", c, i.Found)
		}
	}
}

func TestIDWithMarkerBitsIsLogged(t *testing.T) {
	var log strings.Builder
	state := meta.New()
	state.PutQueue(&meta.Queue{ID: 1, Name: "plain"})
	state.PutQueue(&meta.Queue{ID: 1 << 54, Name: "marked"})
	if WarnAboutIDs(state, slog.New(slog.NewTextHandler(&log, nil))); strings.Count(log.String(), "queue=") != 1 ||
		!strings.Contains(log.String(), "queue=marked") {
		t.Errorf("the log is %q", log.String())
	}
}
