package broker

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
)

// startUndecided starts a definition change and leaves it uncommitted. decide then commits it, or
// rolls it back if outcome is an error. It must be called in a synctest bubble.
func (j *fakeMetadataLog) startUndecided(outcome error, change func() error) (decide func()) {
	hold := make(chan struct{})
	j.mu.Lock()
	j.proposalErr, j.hold = outcome, hold
	j.mu.Unlock()
	go change() // exits when the change is decided
	synctest.Wait()
	return func() {
		synctest.Wait()
		j.mu.Lock()
		j.proposalErr, j.hold = nil, nil
		j.mu.Unlock()
		close(hold)
		synctest.Wait()
	}
}

var errNotCommitted = errors.New("not committed")

// withoutReplicas is a cluster in which exchanges get no state queues.
type withoutReplicas struct{ *singleNodeCluster }

func (c withoutReplicas) Place(q *meta.Queue, p Placement, queues func() map[uint64]int) {
	if !isStateQueue(q) {
		c.singleNodeCluster.Place(q, p, queues)
	}
}

// rollbackRig is a cluster node with the fanout exchange "x", whose alternate exchange leads to the queue "spare".
type rollbackRig struct {
	*replicaRig
	metaLog *fakeMetadataLog
}

func newRollbackRig(t *testing.T) rollbackRig {
	j := &fakeMetadataLog{memoryMeta: &memoryMeta{kv: map[string][]byte{}}}
	s := newReplicaRig(t, func(o *Options) { o.Meta, o.MetadataLog, o.Clock = j, j, testkit.SystemClock{} })
	s.must(s.InitCluster(t.Context(), nil))
	s.c = s.node.client("guest", "/")
	s.must(s.c.declareExchange(ExchangeDeclare{Exchange: "x", Type: "fanout", Arguments: evidence("alternate-exchange", "amq.fanout")}))
	s.must(s.c.declare(QueueDeclare{Queue: "spare", Durable: true}))
	s.must(s.c.bind("spare", "amq.fanout", ""))
	return rollbackRig{s, j}
}

// declareTarget declares the queue "target" and binds it to "x", without waiting for the declare.
func (r rollbackRig) declareTarget() error {
	return wait(func(reply func(error)) {
		r.c.DeclareQueue(&QueueDeclare{Queue: "target", Durable: true}, func(QueueInfo, error) {})
		r.c.BindQueue(&QueueBind{Queue: "target", Exchange: "x"}, reply)
	})
}

// A message that leaves its queue while a definition change is undecided ends up exactly once where
// the committed definitions route it.
func TestMovesSurviveARollback(t *testing.T) {
	deadLetters := []any{"x-max-length", int32(0), "x-dead-letter-exchange", "x"}
	sources := map[string]func(r rollbackRig) (move func()){
		"classic dead letter": func(r rollbackRig) func() {
			r.must(r.c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: evidence(deadLetters...)}))
			return func() { r.send("q", "m") }
		},
		"quorum dead letter": func(r rollbackRig) func() {
			r.quorum("q", deadLetters...)
			r.lead("q")
			return func() { r.send("q", "m") }
		},
		"delayed message": func(r rollbackRig) func() {
			r.Broker.opt.Cluster = withoutReplicas{r.singleNodeCluster} // the messages wait on this node
			declareDelayed(r.t, r.c.Session, "later", "fanout")
			r.must(r.c.bindExchange("x", "later", ""))
			sendDelayed(r.t, r.c.NewPublisher(1, discardReturns{}), "later", "", "m", int32(1000))
			return func() { advanceTime(2 * time.Second) }
		},
	}
	for name, source := range sources {
		run := func(change string, f func(r rollbackRig, move func())) {
			t.Run(name+"/"+change, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRollbackRig(t)
					f(r, source(r))
				})
			})
		}
		during := func(r rollbackRig, outcome error, change func() error, move func()) {
			decide := r.metaLog.startUndecided(outcome, change)
			move()
			decide()
			advanceTime(5 * time.Second) // a quorum queue retries after a second
		}
		run("declare is committed", func(r rollbackRig, move func()) {
			during(r, nil, r.declareTarget, move)
			r.expect("target", "m")
			r.expect("spare", "")
		})
		run("declare is rolled back", func(r rollbackRig, move func()) {
			during(r, errNotCommitted, r.declareTarget, move)
			r.expect("spare", "m")
		})
		run("delete is rolled back", func(r rollbackRig, move func()) {
			r.must(r.declareTarget())
			r.must(r.c.deleteQueue("spare"))
			during(r, errNotCommitted, func() error { return r.c.deleteQueue("target") }, move)
			r.expect("target", "m")
		})
	}
}

// A rollback fails the redrive job with a reason, and the messages stay in their queue.
func TestRedriveStopsAtARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.must(r.c.declare(QueueDeclare{Queue: "dlq", Durable: true}))
		r.send("dlq", "m")
		decide := r.metaLog.startUndecided(errNotCommitted, r.declareTarget)
		_, err := r.node.client("guest", "/").Redrive("dlq", RedriveOptions{Exchange: new("x")})
		r.must(err)
		decide()
		r.expect("dlq", "m")
		if job := r.Redrives.List("/", "dlq")[0]; job.State != "failed" || job.Moved != 0 || !strings.Contains(job.Reason, "rolled back") {
			t.Errorf("the job is %s (%s) and has moved %d messages", job.State, job.Reason, job.Moved)
		}
	})
}

// A redrive job fails if the leadership of its queue ends during the last batch.
func TestRedriveFailsWhenLeadershipEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.quorum("dlq")
		q := r.lead("dlq")
		r.send("dlq", "m")
		synctest.Wait()
		r.CloseLeaderQueue(q.ID(), q)
		q = r.lead("dlq", func(l queue.Log) queue.Log { return &slowLog{Log: l} })
		_, err := r.node.client("guest", "/").Redrive("dlq", RedriveOptions{Exchange: new("x")})
		r.must(err)
		synctest.Wait() // the job waits for the replicas
		r.CloseLeaderQueue(q.ID(), q)
		synctest.Wait()
		if job := r.Redrives.List("/", "dlq")[0]; job.State != "failed" || job.Moved != 0 {
			t.Errorf("the job is %s (%s) and has moved %d messages", job.State, job.Reason, job.Moved)
		}
		if ready, _, _ := q.Counts(); ready != 1 {
			t.Errorf("%d messages are ready, want 1", ready)
		}
	})
}

// slowLoad is a metadata store that calls a function when a rollback reads the old definitions.
type slowLoad struct {
	Meta
	during func()
}

func (m *slowLoad) Load(visit func(key, value []byte) error) error {
	if m.during != nil {
		m.during()
	}
	return m.Meta.Load(visit)
}

// A publish that was routed to a queue whose declare is rolled back gets a nack, even if the
// publisher flushes it during the rollback or afterwards.
func TestNoConfirmAcrossARollback(t *testing.T) {
	for _, when := range []string{"during", "after"} {
		t.Run(when, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &slowLoad{}
				n := newMember(t, true, func(o *Options) { store.Meta, o.Meta = o.Meta, store })
				c := n.client("guest", "/")
				decide := n.metaLog.startUndecided(errNotCommitted, func() error {
					return c.declare(QueueDeclare{Queue: "q", Durable: true})
				})
				p := c.NewPublisher(1, discardReturns{})
				defer p.Close()
				p.SelectConfirms(func() {})
				if when == "during" {
					store.during = func() {
						n.must(publishTo(p, "", "q"))
						p.Flush()
					}
				} else {
					n.must(routeOnly(p, "q"))
				}
				decide()
				p.Flush()
				advanceTime(time.Second)
				var acks []bool
				if p.Confirms().Take(func(_ uint64, _, ack bool) {
					acks = append(acks, ack)
				}); len(acks) != 1 || acks[0] {
					t.Errorf("got the confirms %v, want one nack", acks)
				}
				n.must(publishTo(p, "", "q"))
				advanceTime(time.Second)
				if p.Confirms().Take(func(_ uint64, _, ack bool) {
					acks = append(acks, ack)
				}); len(acks) != 2 || !acks[1] {
					t.Errorf("got the confirms %v, want an ack for a later publish", acks)
				}
			})
		})
	}
}

// routeOnly publishes a message to a queue and does not flush it.
func routeOnly(p *Publisher, name string) error {
	pub := &message.Publish{RoutingKey: []byte(name), Route: message.AppendRoute(nil, "", name)}
	return p.Publish(pub, new(message.Properties).Append(nil), &message.PropertyView{}, []byte("m"), nil)
}

// A deduplication exchange releases the body of a duplicate each time that it is routed, so routing
// a message again needs its own reference.
func TestRerouteKeepsTheBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRollbackRig(t)
		r.Broker.opt.Cluster = withoutReplicas{r.singleNodeCluster} // the keys stay on this node
		declare(t, r.c.Session, "once", exchange.Deduplication, evidence("x-cache-size", int32(10)))
		r.must(r.c.bind("spare", "once", ""))
		r.must(r.c.declare(QueueDeclare{Queue: "q", Durable: true, Arguments: evidence("x-max-length", int32(0), "x-dead-letter-exchange", "once")}))
		r.must(r.declareTarget())
		key := evidence(dedupHeader, "k")
		r.c.publish("once", "", "first", key)
		decide := r.metaLog.startUndecided(errNotCommitted, func() error { return r.c.deleteQueue("target") })
		props, body := (&message.Properties{
			Flags: message.FlagHeaders, Headers: key,
		}).Append(nil), message.NewBody(make([]byte, 1<<20))
		view, err := message.ScanProperties(props)
		r.must(err)
		p := r.c.NewPublisher(2, discardReturns{})
		defer p.Close()
		r.must(p.Publish(&message.Publish{
			RoutingKey: []byte("q"), Route: message.AppendRoute(nil, "", "q"),
		}, props, &view, body.Bytes(), body.Retain()))
		p.Flush()
		decide()
		advanceTime(time.Second)
		r.expect("spare", "first")
		body.Release() // panics if the broker has released the test's reference
	})
}

// tx.commit fails if a rollback has changed the routes of its messages, and the acknowledgements of
// the transaction are not applied.
func TestNoCommitAcrossARollback(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		t.Run("commit "+when+" the rollback", func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRollbackRig(t)
				r.send("spare", "input")
				q, err := r.c.Queue("spare", Read)
				r.must(err)
				g, id := q.NewGetter(), uint64(0)
				q.Get(g, false, func(d queue.Delivery, _ int, _ bool) { id = d.ID })
				p, answer := r.c.NewPublisher(2, discardReturns{}), make(chan error, 1)
				defer p.Close()
				p.SelectTx()
				commit := func() {
					p.Commit(func(b *queue.Batch) { b.Settle(g, id, id) }, func(err error) { answer <- err })
				}
				decide := r.metaLog.startUndecided(errNotCommitted, r.declareTarget)
				r.must(routeOnly(p, "target"))
				if when == "before" {
					commit()
					decide()
				} else {
					decide()
					commit()
				}
				if <-answer == nil {
					t.Error("the transaction is committed although its message is lost")
				}
				g.Release()
				r.expect("spare", "input")
				r.must(routeOnly(p, "spare"))
				commit()
				r.must(<-answer)
			})
		})
	}
}
