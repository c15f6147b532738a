package cluster

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/archivetest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// TestTasksAreListedAfterFailover lists a history whose older part is only in the archive, through a leader and a
// follower.
func TestTasksAreListedAfterFailover(t *testing.T) {
	testcluster.Run(t, testTasksAreListedAfterFailover)
}

func testTasksAreListedAfterFailover(t *testing.T) {
	const batch, total, tasks = 50, 300, "/api/leveret/queues/%2F/h/tasks"
	type page struct {
		Items             []struct{ Seq int }
		Scanned, Archived int
		NextBefore        int `json:"next_before"`
	}
	store := testcluster.StartObjectStore(t)
	nodes := startClusterWith(t, 3, store.Config("cold"))
	awaitVoters(t, nodes)
	nodes[0].put("policies/%2F/p", `{"pattern":"^h$","definition":{"archive":"cold","local-max-length-bytes":20000}}`)
	nodes[0].open().Declare("h", true, streamWithReplicas(3))
	n, ch := nodes[1], nodes[1].open()
	ch.Declare("q", true, amqp.Table{"x-history-stream": "h"})
	deliveries := ch.Deliveries("q", true)
	for done := 0; done < total; done += batch {
		publishRange(n, "q", done, done+batch)
		client.Take(t, deliveries, batch)
		n.awaitStreamReplicas("h", done+batch, allNames(nodes)...)
	}
	n.awaitArchive("h", "local retention", func(s archiveStatus) bool { return s.LocalFirst > 0 })

	store.SetFault(archivetest.Down)
	nodes[0].Kill()
	for _, n := range nodes[1:] {
		eventually(t, "the new leader lists its local entries", func() bool {
			_, err := n.Request("GET", ":15672"+tasks+"/totals", "")
			return err == nil
		})
	}
	if p := getJSON[page](n, tasks+"/totals"); p.Archived == 0 || p.Scanned == 0 || p.Scanned+p.Archived != total {
		t.Errorf("without the archive, got %+v", p)
	}
	if body, err := n.Request("GET", ":15672"+tasks+"/totals?archive=true", ""); !strings.Contains(fmt.Sprint(err), "503") {
		t.Errorf("while the archive is down, got %s, %v", body, err)
	}

	store.SetFault(archivetest.None)
	eventually(t, "the archive is readable", func() bool {
		out, err := n.tool("queues", "list_tasks h --totals --archive")
		return err == nil && strings.Contains(out, "q\t300\t300\t0\t0\t")
	})
	for _, n := range nodes[1:] {
		want := total
		for before := total + 1; before > 0; {
			p := getJSON[page](n, fmt.Sprint(tasks, "?archive=true&limit=70&before=", before))
			for _, item := range p.Items {
				if item.Seq != want {
					t.Fatalf("got entry %d, want %d", item.Seq, want)
				}
				want--
			}
			before = p.NextBefore
		}
		if want != 0 {
			t.Errorf("the oldest %d entries are not listed", want)
		}
	}
}
