package cluster

import (
	"fmt"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

const farAhead = 720 * time.Hour

// startWithClocks starts a cluster in which the first node leads the stream "s", which has a policy.
func startWithClocks(t *testing.T, config, policy string) []*node {
	nodes := prepareCluster(t, 3, config)
	for _, n := range nodes {
		n.UseAdjustableClock(true)
	}
	launchCluster(t, nodes)
	awaitVoters(t, nodes)
	time.Sleep(10 * time.Second) // for the cluster version
	nodes[0].put("policies/%2F/p", `{"pattern":"^s$","apply-to":"queues","definition":{`+policy+`}}`)
	nodes[0].open().Declare("s", true, streamWithReplicas(3))
	return nodes
}

// expectStart checks the first offset that a consumer of "s" gets.
func (n *node) expectStart(at any, want int64) {
	n.t.Helper()
	ch := n.open()
	defer ch.Close()
	ch.Prefetch(1)
	deliveries := ch.Subscribe("s", "", false, amqp.Table{"x-stream-offset": at})
	if got := client.Take(n.t, deliveries, 1)[0].Headers["x-stream-offset"]; got != want {
		n.t.Fatalf("a consumer that starts at %v gets offset %v, want %d", at, got, want)
	}
}

// eachCorrection runs a scenario once for each event that can follow the correction of the leader's clock.
func eachCorrection(t *testing.T, scenario func(t *testing.T, then func([]*node))) {
	testcluster.NeedVirtualTime(t, "it waits for retention")
	for name, then := range map[string]func([]*node){
		"running": func([]*node) {},
		"failover": func(nodes []*node) {
			nodes[1].mustRun("streams", "restart_stream s --preferred-leader-node "+allNames(nodes)[1])
		},
		"restart": func(nodes []*node) {
			for _, n := range nodes {
				n.Kill()
			}
			launchCluster(nodes[0].t.(*testing.T), nodes)
		},
	} {
		testcluster.RunCase(t, name, func(t *testing.T) { scenario(t, then) })
	}
}

// publishApart publishes the messages of publishRange ten seconds apart.
func publishApart(n *node, from, to int) {
	for ; from < to; from++ {
		publishRange(n, "s", from, from+1)
		time.Sleep(10 * time.Second)
	}
}

func TestStreamAfterAClockThatWasAhead(t *testing.T) {
	eachCorrection(t, func(t *testing.T, then func([]*node)) {
		store := testcluster.StartObjectStore(t)
		nodes := startWithClocks(t, store.Config("cold"),
			`"max-age":"3m","stream-max-segment-age":"5s","archive":"cold","export":"cold","local-max-age":"15s"`)
		nodes[0].SetClockOffset(farAhead)
		publishApart(nodes[0], 0, 2)
		nodes[0].SetClockOffset(0)
		publishApart(nodes[0], 2, 3)
		since := time.Now().Add(-2 * time.Second)
		publishApart(nodes[0], 3, 5)
		then(nodes)
		nodes[1].awaitArchive("s", "the uploads and local retention", func(s archiveStatus) bool {
			return s.Archived == 5 && s.Exported == 5 && s.LocalFirst == 4
		})
		expectExportedOnce(t, store, 5)
		for _, n := range nodes {
			n.expectStart("first", 0)
			n.expectStart(since, 3)
		}
		time.Sleep(3 * time.Minute)
		for _, n := range nodes {
			n.expectStart("first", 4)
		}
	})
}

func TestCompactionAfterAClockThatWasAhead(t *testing.T) {
	eachCorrection(t, func(t *testing.T, then func([]*node)) {
		nodes := startWithClocks(t, "", `"stream-compaction":true,"stream-compaction-max-lag":"5s",
			"stream-compaction-min-lag":"1s","stream-tombstone-retention":20000`)
		nodes[0].SetClockOffset(farAhead)
		nodes[0].update("gone=1", "gone")
		nodes[0].awaitCompaction("idle", 2, 0)
		nodes[0].update("kept=1")
		nodes[0].SetClockOffset(0)
		nodes[0].update("kept=2", "kept=3")
		then(nodes)
		time.Sleep(time.Minute)
		for _, n := range nodes {
			n.expectUpdates("4 kept=3")
		}
	})
}

// TestClockBehindDeletesNothing makes the stored times look as they do after a clock that was ahead.
func TestClockBehindDeletesNothing(t *testing.T) {
	testcluster.NeedVirtualTime(t, "it waits for retention")
	for _, c := range []struct{ maxBytes, first int64 }{{1e6, 0}, {80, 2}} { // the second removes the earlier messages
		testcluster.RunCase(t, fmt.Sprint(c.maxBytes), func(t *testing.T) {
			nodes := startWithClocks(t, "",
				fmt.Sprint(`"max-age":"1h","stream-max-segment-age":"5s","max-length-bytes":`, c.maxBytes))
			since := time.Now().Add(-time.Minute)
			publishApart(nodes[0], 0, 2)
			nodes[0].SetClockOffset(-farAhead)
			publishApart(nodes[0], 2, 6)
			nodes[0].SetClockOffset(0)
			publishApart(nodes[0], 6, 8)
			nodes[0].expectStart("first", c.first)
			if c.first == 0 {
				nodes[0].expectStart(since, 0)
			}
		})
	}
}
