package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
)

// preauthorizedKey marks the context of access requests that are made before an operation.
type preauthorizedKey struct{}

// recordingAuthorizer allows everything except names that begin with "no", and records the requests
// that are made during an operation.
type recordingAuthorizer struct {
	mu   sync.Mutex // guards late
	late []AccessRequest
}

func (w *recordingAuthorizer) Authorize(ctx context.Context, q AccessRequest) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if ctx.Value(preauthorizedKey{}) == nil && q.Kind != "" {
		w.late = append(w.late, q)
	}
	if len(q.Name) > 1 && q.Name[:2] == "no" {
		return errors.New("no")
	}
	return nil
}

func (*recordingAuthorizer) NonBlocking() bool                   { return false }
func (*recordingAuthorizer) ExpiresAt() time.Time                { return time.Time{} }
func (*recordingAuthorizer) Renew(context.Context, string) error { return nil }

// Preauthorize must cover every access request of an operation, so that the operation itself never
// waits for an authorization backend.
func TestPreauthorizeCoversEveryAccessRequest(t *testing.T) {
	for _, level := range []string{"3.10", "3.13", "4.3"} {
		w := &recordingAuthorizer{}
		n := newNode(t, func(o *Options) { o.Compatibility = level })
		s, err := n.OpenSession(SessionOptions{
			User: NewExternalUser("ann", nil, w), VHost: "/", Close: func(*message.Error) {},
		})
		n.must(err)
		ctx := context.WithValue(t.Context(), preauthorizedKey{}, true)
		text := func(name, value string) message.Table { return message.Table{{Name: name, Value: value}} }
		ignore := func(error) {}
		for _, m := range []Request{
			&ExchangeDeclare{Exchange: "x", Type: "topic"}, &ExchangeDeclare{Exchange: "y", Type: "fanout", Arguments: text("alternate-exchange", "x")},
			&ExchangeDeclare{Exchange: "no", Type: "topic"}, &ExchangeDeclare{Exchange: "x", Passive: true},
			&ExchangeDeclare{Exchange: "no", Passive: true},
			&QueueDeclare{Queue: "q"}, &QueueDeclare{Queue: "d", Arguments: text("x-dead-letter-exchange", "x")}, &QueueDeclare{},
			&QueueDeclare{Queue: "q\n"}, &QueueDeclare{Queue: "q", Passive: true},
			&QueueDeclare{Queue: "no", Passive: true}, &QueueDeclare{Queue: "no"},
			&QueueBind{Queue: "q", Exchange: "x", RoutingKey: "a.b"}, &QueueBind{Queue: "q", Exchange: "no", RoutingKey: "a.b"},
			&QueueUnbind{Queue: "q", Exchange: "x", RoutingKey: "a.c"}, &ExchangeBind{
				Source: "x", Destination: "y", RoutingKey: "k",
			},
			&ExchangeUnbind{
				Source: "x", Destination: "y", RoutingKey: "l",
			}, &QueuePurge{Queue: "q"}, &QueueGet{Queue: "q"}, &QueueConsume{Queue: "d"},
			&QueueDelete{Queue: "q"}, &ExchangeDelete{Exchange: "y"}, &QueueDelete{Queue: "no"},
		} {
			var c Preauthorization
			for range 5 { // a refusal can lead to another request
				ask := s.Preauthorize(m, &c)
				if ask == nil {
					break
				}
				ask(ctx)
			}
			switch m := m.(type) {
			case *ExchangeDeclare:
				s.DeclareExchange(m, ignore)
			case *ExchangeDelete:
				s.DeleteExchange(m, ignore)
			case *ExchangeBind:
				s.BindExchange(m, ignore)
			case *ExchangeUnbind:
				s.UnbindExchange(m, ignore)
			case *QueueDeclare:
				s.DeclareQueue(m, func(QueueInfo, error) {})
			case *QueueBind:
				s.BindQueue(m, ignore)
			case *QueueUnbind:
				s.UnbindQueue(m, ignore)
			case *QueuePurge:
				s.PurgeQueue(m, func(int, error) {})
			case *QueueDelete:
				s.DeleteQueue(m, func(int, error) {})
			case *QueueGet:
				_, _ = s.Queue(m.Queue, Read)
			case *QueueConsume:
				_, _ = s.Queue(m.Queue, Read)
			}
			w.mu.Lock()
			if len(w.late) > 0 {
				t.Errorf("level %s: %s made requests that were not preauthorized: %+v", level, fmt.Sprint(m), w.late)
			}
			w.late = nil
			w.mu.Unlock()
		}
		s.Close()
	}
}

func TestPublishedOutcomeIsPreauthorized(t *testing.T) {
	w, n := &recordingAuthorizer{}, newNode(t)
	s, err := n.OpenSession(SessionOptions{User: NewExternalUser("ann", nil, w), VHost: "/"})
	n.must(err)
	defer s.Close()
	p, ctx := s.NewPublisher(1, nil), context.WithValue(t.Context(), preauthorizedKey{}, true)
	defer p.Close()
	pub := &message.Publish{Route: message.AppendRoute(nil, "", "")}
	props := (&message.Properties{Flags: message.FlagHeaders,
		Headers: message.Table{{Name: "x-outcome", Value: message.Table{{Name: "queue", Value: "q"}}}}}).Append(nil)
	view, err := message.ScanProperties(props)
	n.must(err)
	for fetch, _ := p.Preauthorize(pub); fetch != nil; fetch, _ = p.Preauthorize(pub) {
		fetch(ctx)
	}
	for fetch := p.PreauthorizeCC(view.Headers); fetch != nil; fetch = p.PreauthorizeCC(view.Headers) {
		fetch(ctx)
	}
	if n.must(p.Publish(pub, props, &view, nil, nil)); len(w.late) > 0 {
		t.Errorf("the publish has waited for %+v", w.late)
	}
}

// A front end may preauthorize without checking which kind of user it serves.
func TestPreauthorizeInternalUser(t *testing.T) {
	n := newNode(t, func(*Options) {})
	s, err := n.OpenSession(SessionOptions{User: Operator(), VHost: "/"})
	n.must(err)
	defer s.Close()
	if s.Preauthorize(&QueueDeclare{Queue: "q"}, new(Preauthorization)) != nil {
		t.Error("a method of an internal user waits for a backend")
	}
	if fetch, err := (&Publisher{s: s}).Preauthorize(&message.Publish{}); fetch != nil || err != nil {
		t.Errorf("a publish of an internal user waits for a backend, or fails: %v", err)
	}
}

func TestFurtherRequestsDoNotRenewPreauthorizedDecisions(t *testing.T) {
	clock := testkit.NewManualClock(clockStart)
	n := newNode(t, func(o *Options) { o.Clock = clock })
	s, err := n.OpenSession(SessionOptions{User: NewExternalUser("ann", nil, &recordingAuthorizer{}), VHost: "/"})
	n.must(err)
	defer s.Close()
	var c Preauthorization
	for _, name := range []string{"first", "second", "third"} {
		s.Preauthorize(&QueueGet{Queue: name}, &c)(t.Context())
		clock.Advance(authzCacheTTL * 2 / 3)
	}
	if len(c.decisions) != 1 {
		t.Errorf("got the decisions %+v, want only the last", c.decisions)
	}
}
