package mgmt

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
	"time"
)

// peers are other nodes, by their names; one that is not there is frozen.
type peers map[string]*Server

func (p peers) RoundTrip(r *http.Request) (*http.Response, error) {
	if p[r.Host] == nil {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return nil, errors.New("the node is down")
}

// TestFrozenNode: nobody waits longer than a second for a node that does not answer. It is told as one
// that does not run.
func TestFrozenNode(t *testing.T) {
	inBubble(t, func(b *bubble) {
		for _, name := range []string{"test", "frozen", "down"} {
			if _, err := b.opt.Broker.AddNode(b.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		b.opt.Peers = peers{"down": b.Server}
		for path, want := range map[string]string{
			"/api/nodes?columns=name,running":             `[{"name":"down","running":false},{"name":"frozen","running":false},{"name":"test","running":true}]`,
			"/api/nodes/frozen?columns=running":           `{"running":false}`,
			"/api/nodes/frozen/memory":                    `{"memory":"not_available"}`,
			"/api/healthchecks/node/frozen":               `{"status":"failed","reason":"nodedown"}`,
			"/api/queues":                                 `[]`,
			"/api/overview?columns=queue_totals.messages": `{"queue_totals":{"messages":0}}`,
			"/api/vhosts?columns=cluster_state":           `[{"cluster_state":{"test":"running"}}]`,
			"/api/connections/nobody":                     `Not Found`,
			"/api/leveret/attention":                      `"text":"2 of the cluster's 3 nodes cannot be reached: down, frozen. Without a majority`,
		} {
			c, before := b.dial(), time.Now()
			go send(c, "GET "+path+asGuest+"Connection: close\r\n\r\n")
			got, err := io.ReadAll(c)
			if err != nil || !strings.Contains(string(got), want) || time.Since(before) > patience {
				t.Errorf("%s: %v after %v, want %s: %s", path, err, time.Since(before), want, got)
			}
		}
	})
}

// TestAwayIsTold: nodes that do not answer need attention before all else, with the queues that wait for them.
func TestAwayIsTold(t *testing.T) {
	inBubble(t, func(b *bubble) {
		for _, name := range []string{"test", "frozen", "down"} {
			if _, err := b.opt.Broker.AddNode(b.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		b.opt.Peers = peers{"down": b.Server}
		want := []string{"bad nodes_away"}
		if got := codes(b.asks()); !slices.Equal(got, want) {
			t.Errorf("attention is %q, want %q", got, want)
		}
		begun := b.opt.Broker.Now()
		<-time.After(time.Hour)
		var w struct {
			Problems int
			Missing  []string
			Findings []struct {
				Code  string
				Since int64
			}
		}
		if err := json.Unmarshal(b.do("GET", "/api/leveret/watch?once=true", "").Body.Bytes(), &w); err != nil {
			t.Fatal(err)
		}
		if w.Problems != 1 || len(w.Findings) != 1 || !slices.Equal(w.Missing, []string{"down", "frozen"}) {
			t.Fatalf("a page is told %+v", w)
		}
		if since := time.UnixMilli(w.Findings[0].Since); since.After(begun) {
			t.Errorf("nodes are away since %v, which was known at %v", since, begun)
		}
	})
}

// TestGathered: what several nodes have found is told as one node would tell it.
func TestGathered(t *testing.T) {
	of := func(code, queue, node string, queues, ready int64) any {
		text := "queue " + queue
		if queues > 1 {
			text = fmt.Sprint(queues, fullest, text)
		}
		return object{{"severity", severe}, {"code", code}, {"vhost", "/"}, {"queue", queue}, {"queues", queues}, {"evidence", object{{"ready", ready}}}, {"text", text}, {"node", node}}
	}
	for _, c := range []struct {
		name string
		all  list
		want string
	}{
		{"few queues", list{of("idle", "x", "a", 1, 1), of("idle", "y", "b", 1, 2)}, "queue y, queue x"},
		{"many on several nodes", list{of("idle", "x", "a", 1, 1), of("idle", "y", "b", 1, 3), of("idle", "z", "c", 1, 2), of("idle", "v", "a", 1, 1)}, "4 queues, the fullest is queue y"},
		{"many on each node", list{of("idle", "x", "a", 5, 1), of("idle", "y", "b", 6, 3)}, "11 queues, the fullest is queue y"},
		{"the same user on each node", list{of("guest", "", "a", 0, 0), of("guest", "", "b", 0, 0)}, "queue "},
		{"one alarm on each node", list{of("alarm", "", "a", 0, 0), of("alarm", "", "b", 0, 0)}, "queue , queue "},
		{"a node that is away", list{of("idle", "x", "a", 1, 1), of("nodes_away", "", "b", 0, 0)}, "queue , queue x"},
	} {
		var texts []string
		for _, f := range gathered(c.all) {
			texts = append(texts, textOf(f, "text"))
		}
		if got := strings.Join(texts, ", "); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// stuck is a node that stops in the middle of its answers, after a part that takes long.
type stuck struct{}

func (stuck) RoundTrip(r *http.Request) (*http.Response, error) {
	trace := httptrace.ContextClientTrace(r.Context())
	if err := trace.Got1xxResponse(http.StatusProcessing, nil); err != nil {
		return nil, err
	}
	here, there := io.Pipe()
	go func() { // ends when the request is given up
		for range 10 {
			<-time.After(stallMost - time.Second)
			_, _ = io.WriteString(there, "more ")
		}
		<-r.Context().Done()
		_ = there.CloseWithError(r.Context().Err())
	}()
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: here}, nil
}

// TestStuckAnswer: what another node answers may take long, but not stop.
func TestStuckAnswer(t *testing.T) {
	inBubble(t, func(b *bubble) {
		for _, name := range []string{"test", "stuck"} {
			if _, err := b.opt.Broker.AddNode(b.t.Context(), name, ""); err != nil {
				t.Fatal(err)
			}
		}
		b.opt.Peers = stuck{}
		c, before := b.dial(), time.Now()
		go send(c, "GET /api/nodes/stuck"+asGuest+"Connection: close\r\n\r\n")
		got, err := io.ReadAll(c)
		if err != nil || strings.HasSuffix(string(got), "0\r\n\r\n") {
			t.Errorf("the client sees an end: %q, %v", got, err)
		}
		if took, want := time.Since(before), 10*(stallMost-time.Second)+stallMost; took != want {
			t.Errorf("it was given up after %v, want %v", took, want)
		}
	})
}

// TestPlusSamples: nodes that do the same amount of work all the time have a history without steps, though they look at
// their counts at other moments.
func TestPlusSamples(t *testing.T) {
	history := func(times ...int64) (l list) {
		for _, at := range times {
			l = append(l, object{{"sample", at / 10}, {"timestamp", at}}) // 100 a second
		}
		return l
	}
	own := history(20_000, 15_000, 10_000, 5_000, 1_000)
	for name, c := range map[string]struct {
		theirs list
		want   string
	}{
		"between ours":        {history(20_003, 18_000, 13_000, 8_000, 3_000), "3999 3000 2000 1000 100"}, // it began after our first
		"at the same time":    {own, "4000 3000 2000 1000 200"},
		"a little earlier":    {history(19_990, 14_000), "3999 3000 1000 500 100"},
		"none, it just began": {nil, "2000 1500 1000 500 100"},
	} {
		var got []string
		for _, s := range plusSamples(own, c.theirs) {
			got = append(got, fmt.Sprint(member(s, "sample")))
		}
		if text := strings.Join(got, " "); text != c.want {
			t.Errorf("%s: %s, want %s", name, text, c.want)
		}
	}
}
