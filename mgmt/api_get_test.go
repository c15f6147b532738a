package mgmt

import (
	"net/http/httptest"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/queue"
)

// failingRemote is a queue on a node that goes down after it has delivered some messages.
type failingRemote struct {
	queue.Remote // unused
	messages     int
}

func (r *failingRemote) Peer() any                                               { return r }
func (r *failingRemote) Attach(*queue.Consumer, func(error))                     {}
func (r *failingRemote) NotifyConsumers(queue.ConsumerEvent, ...*queue.Consumer) {}

func (r *failingRemote) Get(_ *queue.Consumer, _ bool, done func(queue.Delivery, int, bool), lost func(error)) {
	if r.messages--; r.messages < 0 {
		lost(queue.ErrNodeDown)
		return
	}
	done(queue.Delivery{Content: queue.Content{Route: []byte{0, 0}, Props: []byte{0, 0}}}, 1, true)
}

func TestFailedGetReturnsRemovedMessages(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		ts.do("PUT", "/api/queues/%2F/q", `{"durable":true}`)
		s, err := ts.opt.Broker.OpenSession(broker.SessionOptions{User: broker.Operator(), VHost: "/"})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		local, _ := s.Queue("q", broker.Read)
		for _, c := range []struct {
			mode            string
			delivered, want int
		}{{"ack_requeue_false", 2, 2}, {"ack_requeue_false", 0, 0}, {"reject_requeue_false", 2, 0}} {
			q := queue.NewProxy(local.Options(), &failingRemote{messages: c.delivered})
			r := &request{r: httptest.NewRequest("POST", "/", nil)}
			got, err := r.fetch(s, q, getOptions{mode: c.mode, count: 5})
			if len(got) != c.want || (err == nil) != (c.want > 0) {
				t.Errorf("%+v: got %d messages and the error %v", c, len(got), err)
			}
		}
	})
}
