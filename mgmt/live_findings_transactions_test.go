package mgmt

import (
	"maps"
	"testing"
	"time"

	"github.com/leveretmq/leveret/protocol/kafka/txn"
	streams "github.com/leveretmq/leveret/stream"
)

func TestTransactionFindings(t *testing.T) {
	for _, c := range []struct {
		age               time.Duration
		aborts, forgotten uint64
		want, phrase      string
	}{
		{txn.MaxTimeout, manyAborts, 1, "[]", ""},
		{2 * txn.MaxTimeout, 0, 0, "[bad hanging_transaction s]", "producer 7"},
		{0, manyAborts, 0, "[warn aborted_transactions s]", "209715 aborted"},
	} {
		withTestServer(t, func(ts *testServer) {
			ts.do("PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"stream"}}`)
			b := ts.opt.Broker
			topic, _ := b.Topic("/", "s")
			leader, err := topic.Partitions[0].ConnectLocal(ts.t.Context(), ignoredEvents{})
			if err != nil {
				ts.t.Fatal(err)
			}
			defer leader.Close()
			store := leader.Store()
			store.SetOutcome(streams.Outcome{ProducerID: 7, State: streams.Open, Time: b.Now().Add(-c.age).UnixMilli()})
			for i := range 2 * c.aborts { // a repeated abort counts once
				store.SetOutcome(streams.Outcome{State: streams.Aborted, First: i / 2, End: i/2 + 1})
			}
			store.ForgetAborts(c.forgotten)
			ts.wantFindings(c.want, c.phrase)
		})
	}
}

func TestShortTransactionsDoNotSeemToHang(t *testing.T) {
	type holds = map[transactionHold]string
	lost, short, later := transactionHold{First: 1}, transactionHold{First: 2}, transactionHold{First: 3}
	got := holds{lost: stateHanging, short: stateHanging}
	surveys := []holds{maps.Clone(got), {lost: stateHanging, later: stateHanging}}
	confirmHanging(got, func() (next holds) {
		next, surveys = surveys[0], surveys[1:]
		return next
	})
	if !maps.Equal(got, holds{lost: stateHanging}) {
		t.Errorf("got %v, want only %v", got, lost)
	}
}
