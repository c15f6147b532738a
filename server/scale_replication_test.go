package server_test

import (
	"encoding/json"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/rabbitmq/amqp091-go"
)

// TestScaleOfReplication lets many queues gain their default replicas while every node publishes to them. No publish
// may be nacked or wait long, and no message may be lost or duplicated.
//
//tier:slow
func TestScaleOfReplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSimCluster(t, 3)
		c.request("PUT", "/api/policies/%2f/one", `{"pattern":"","definition":{"ha-mode":"exactly","ha-params":1}}`)
		c.growWith(*scaleQueues, func(ch *client.Channel, name string) error {
			_, err := ch.QueueDeclare(name, true, false, false, false, nil)
			return err
		})
		c.publishToAll(c.nodes)

		var stop atomic.Bool
		var published atomic.Int64
		var publishers sync.WaitGroup
		slowest := make([]time.Duration, len(c.nodes))
		for i, n := range c.nodes {
			publishers.Go(func() {
				if err := n.withChannel(func(ch *client.Channel) error {
					for ; !stop.Load(); time.Sleep(20 * time.Millisecond) {
						began, queue := time.Now(), simQueue(int(published.Add(1))*7919%c.queues)
						confirm, err := ch.PublishWithDeferredConfirm("", queue, true, false, client.Publishing{})
						if err != nil {
							return err
						}
						if !confirm.Wait() {
							t.Errorf("%s nacked a publish to %s", n.name, queue)
						}
						slowest[i] = max(slowest[i], time.Since(began))
					}
					return nil
				}); err != nil {
					t.Error(err)
				}
			})
		}

		began, before, memory := time.Now(), c.total(), liveMemory()
		c.request("DELETE", "/api/policies/%2f/one", "")
		for deadline := began.Add(time.Minute + time.Duration(c.queues)*100*time.Millisecond); ; {
			time.Sleep(time.Second + time.Duration(c.queues)*time.Millisecond)
			if left := c.withoutThreeVoters(); left == 0 {
				break
			} else if time.Now().After(deadline) {
				t.Errorf("%d queues still lack replicas", left)
				break
			}
		}
		stop.Store(true)
		publishers.Wait()
		t.Logf("%d queues: %v of virtual time, %v of CPU time, %.0f more bytes per replica; slowest confirms: %v", c.queues,
			time.Since(began), c.total().cpu-before.cpu, (liveMemory()-memory)/float64(3*c.queues), slowest)
		for i, d := range slowest {
			if d > time.Second {
				t.Errorf("a confirm on %s took %v", c.nodes[i].name, d)
			}
		}
		if _, _, messages := c.census(); messages != c.queues+int(published.Load()) {
			t.Errorf("the queues have %d messages, want %d", messages, c.queues+int(published.Load()))
		}
	})
}

func (c *simCluster) withoutThreeVoters() (queues int) {
	var rows []struct {
		Online int `json:"replicas_online"`
	}
	c.must(json.Unmarshal(c.request("GET", "/api/queues?columns=replicas_online", ""), &rows))
	for _, row := range rows {
		if row.Online != 3 {
			queues++
		}
	}
	return queues
}
