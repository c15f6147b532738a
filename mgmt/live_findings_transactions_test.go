package mgmt

import (
	"maps"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

func TestTransactionFindings(t *testing.T) {
	for _, c := range []struct {
		age               time.Duration
		aborts, forgotten uint64
		want, phrase      string
	}{
		{4 * time.Minute, manyAborts, 1, "[]", ""},
		{6 * time.Minute, 0, 0, "[warn long_transaction s]", "longer than 5 minutes"},
		{txn.DefaultMaxTimeout, 0, 0, "[warn long_transaction s]", "producer 7"},
		{2 * txn.DefaultMaxTimeout, 0, 0, "[bad hanging_transaction s]", "producer 7"},
		{0, manyAborts, 0, "[warn aborted_transactions s]", "3355443 aborted"},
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
			var thousand []streams.Abort
			for i := range int64(1000) {
				thousand = append(thousand, streams.Abort{ProducerID: i + 1, Range: streams.Range{First: 1, End: 2}})
			}
			for i := range c.aborts / 1000 {
				store.SetOutcome(streams.Outcome{State: streams.AbortsPacked, ProducerID: int64(i), First: 1,
					Pack: streams.PackAborts(thousand)})
			}
			for i := range 2 * (c.aborts % 1000) { // a repeated abort counts once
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

func TestDeposedLeaderReportsNoHangingTransaction(t *testing.T) {
	const self, other = 0, 1
	var leader uint64
	s, stop := newMemoryServer(t, func(o *broker.Options) {
		o.Cluster = electedCluster{leader: &leader}
	})
	defer stop()
	for _, name := range []string{"test", "other"} {
		if _, err := s.opt.Broker.Nodes.Add(t.Context(), name, ""); err != nil {
			t.Fatal(err)
		}
	}
	// The fake cluster elects leaders only for quorum queues.
	requestAsGuest(t, s, "PUT", "/api/queues/%2F/s", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`)
	s.opt.Peers = &partPeer{`{"Holds":[{"VHost":"/","Stream":"s"}]}`}
	for node, want := range map[uint64]string{self: `[]`, other: `[{"state":"Hanging"}]`} {
		leader = node
		if got := requestAsGuest(t, s, "GET", transactionsPath+"?columns=state", ""); got != want {
			t.Errorf("with the leader %d, the list is %s, want %s", leader, got, want)
		}
	}
}
