package cluster

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestFaultsDuringMetadataChanges freezes, partitions or kills a node while clients on that node
// and on the others declare and delete queues. In the end all nodes must have the same definitions,
// and the queues on the other nodes must have delivered every message exactly once.
//
//tier:race
func TestFaultsDuringMetadataChanges(t *testing.T) {
	testcluster.Run(t, testFaultsDuringMetadataChanges)
}

func testFaultsDuringMetadataChanges(t *testing.T) {
	nodes := startCluster(t, 3)
	all := startTraffic(t, nodes[:2])
	r := rand.New(rand.NewPCG(1, uint64(time.Now().UnixNano())))
	rounds := 4
	if !testing.Short() {
		rounds = 20
	}
	for round := range rounds {
		victim, began := nodes[2], time.Now()
		done := make(chan struct{})
		go func() {
			defer close(done)
			declareAndDelete(t, nodes[round%2], fmt.Sprint("other", round))
		}()
		busy := make(chan struct{})
		go func() {
			defer close(busy)
			declareAndDelete(t, victim, fmt.Sprint("victim", round))
		}()
		time.Sleep(time.Duration(r.IntN(40)) * time.Millisecond)
		switch fault := round % 3; fault {
		case 0:
			victim.Freeze()
			time.Sleep(500 * time.Millisecond)
			victim.Thaw()
		case 1:
			victim.Partition()
			time.Sleep(time.Second)
			victim.Heal()
		default:
			victim.Kill()
			victim.Start()
		}
		<-done
		<-busy
		t.Logf("round %d: %v", round, time.Since(began))
	}
	for _, r := range all {
		r.finish()
		r.checkExactlyOnce()
	}
}

// declareAndDelete declares, binds and deletes queues through a node. It returns at the first error
// without failing the test, because the node may be down.
func declareAndDelete(t *testing.T, n *node, name string) {
	c, err := client.Dial(n.URL())
	if err != nil {
		return
	}
	defer c.Close()
	ch, err := c.Channel()
	if err != nil {
		return
	}
	for i := range 10 {
		q := fmt.Sprint(name, i)
		if _, err := ch.QueueDeclare(q, true, false, false, false, nil); err != nil {
			t.Logf("declare of %s: %v", q, err)
			return
		}
		if err := ch.QueueBind(q, q, "amq.topic", false, nil); err != nil {
			t.Logf("bind of %s: %v", q, err)
			return
		}
		if i%2 == 0 {
			if _, err := ch.QueueDelete(q, false, false, false); err != nil {
				t.Logf("delete of %s: %v", q, err)
				return
			}
		}
	}
}
