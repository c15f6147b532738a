package fault

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

func newSet() *Set { return NewInjector(NewClock(), slog.New(slog.DiscardHandler)).VHost("/") }

func TestInvalidRules(t *testing.T) {
	const nack = `{"on":"publish","do":"nack",`
	for value, want := range map[string]string{
		`null`:                       "must be a JSON object",
		`[]`:                         "must be a JSON object",
		`{"do":"nack"}`:              `"on" must be publish, deliver, ack or connect`,
		`{"on":"get","do":"freeze"}`: `"on" must be`,
		`{"on":1,"do":"nack"}`:       `"on" must be a string`,
		`{"on":"ack","do":"nack"}`:   `"do" must be redeliver`,
		`{"on":"deliver"}`:           `"do" must be cancel-consumer, drop-connection or freeze`,
		nack + `"time":1}`:           `unknown key "time"`,
		nack + `"times":0}`:          `"times" must be an integer from 1 to`,
		nack + `"times":null}`:       `"times" must be an integer`,
		nack + `"skip":-1}`:          `"skip" must be an integer from 0 to`,
		nack + `"skip":1.5}`:         `"skip" must be an integer`,
		nack + `"ms":5}`:             "the action nack has no duration",
		nack + `"match":"("}`:        "missing closing )",
		nack + `"ms":86400001}`:      "from 1 to 86400000",
		nack + `"match":"` + strings.Repeat("a", 1025) + `"}`: "the limit is 1024",
	} {
		if _, err := ParseRule([]byte(value)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got %v, want an error with %q", value, err, want)
		}
	}
}

func TestRulesCountIndependently(t *testing.T) {
	s := newSet()
	s.Put("c", []byte(`{"on":"publish","skip":4,"times":1,"do":"close-channel"}`))
	s.Put("b", []byte(`{"on":"publish","match":"^orders","skip":1,"times":1,"do":"return"}`))
	s.Put("a", []byte(`{"on":"publish","match":"^orders","skip":1,"times":1,"do":"nack"}`))
	s.Put("invalid", []byte(`{"on":"publish"}`))
	expect := func(key string, want Action) {
		t.Helper()
		var got Action
		if hit := s.On(Publish, key); hit != nil {
			got = hit.Action
		}
		if got != want {
			t.Fatalf("%s: got %q, want %q", key, got, want)
		}
	}
	expect("orders", "")
	expect("other", "")
	expect("orders.eu", Nack)
	expect("orders", Return)
	expect("orders", CloseChannel)
	expect("orders", "")
	rules, _ := s.Status()
	if rules[0].Matches != 5 || rules[0].Hits != 1 || rules[2].Matches != 6 || rules[3].Err == nil {
		t.Errorf("got the status %+v", rules)
	}
	s.Put("a", []byte(`{"on":"publish","match":"^orders","skip":1,"times":1,"do":"nack"}`))
	expect("orders", "")
	expect("orders", Nack)
	if hits := s.injector.Hits(); hits[Nack] != 2 || hits[Freeze] != 0 {
		t.Errorf("got the totals %v", hits)
	}
}

func TestHeader(t *testing.T) {
	s := newSet()
	s.Put("all", []byte(`{"on":"publish","do":"return"}`))
	for _, c := range []struct {
		action, ms any
		want       string
	}{
		{"nack", nil, "nack 0s"},
		{[]byte("block"), nil, "block 1s"},
		{"block", "20", "block 20ms"},
		{"block", 3.6e6, "block 1h0m0s"},
		{"block", int8(0), "x-fault-ms must be an integer from 1 to 86400000"},
		{"nack", int8(1), "remove the header x-fault-ms"},
		{true, nil, "x-fault must be nack, "},
		{nil, int8(1), "return 0s"},
	} {
		var table message.Table
		for name, value := range map[string]any{actionHeader: c.action, durationHeader: c.ms} {
			if value != nil {
				table = append(table, message.Field{Name: name, Value: value})
			}
		}
		var got string
		if hit, err := s.OnPublish(nil, message.AppendTable(nil, table)[4:]); err != nil {
			got = err.Error()
		} else {
			got = string(hit.Action) + " " + hit.Duration.String()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%v: got %q, want %q", table, got, c.want)
		}
	}
	if rules, headerHits := s.Status(); rules[0].Matches != 1 || headerHits != 4 {
		t.Errorf("got %d matches and %d header hits, want 1 and 4", rules[0].Matches, headerHits)
	}
}

func TestActionEndsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ended := newSet(), make(chan string, 10)
		start := func(name string) *Hit {
			s.Put(name, []byte(`{"on":"publish","do":"block","match":"`+name+`"}`))
			hit := s.On(Publish, name)
			hit.After(name, func() { ended <- name })
			return hit
		}
		start("timer")
		start("cancelled")
		s.Cancel("cancelled")
		hit := start("deleted")
		s.Delete("deleted")
		hit.After(nil, func() { ended <- "late" })
		time.Sleep(time.Hour)
		s.Delete("timer")
		synctest.Wait()
		got := ""
		for len(ended) > 0 {
			got += <-ended + " "
		}
		if got != "deleted late timer " {
			t.Errorf("these actions ended: %s", got)
		}
	})
}
