package deploy

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

// startHAProxy runs HAProxy on the gateway's address until the test ends.
func (e *engine) startHAProxy(configuration string) {
	cmd := exec.CommandContext(e.t.Context(), "haproxy", "-db", "-f", configuration)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
}

// traffic publishes numbered messages to a quorum queue through HAProxy, and reconnects after errors.
type traffic struct {
	e       *engine
	url     string
	stop    context.CancelFunc
	running sync.WaitGroup

	mu        sync.Mutex // guards confirmed
	confirmed []string
}

const trafficQueue = "orders"

func (e *engine) startTraffic(user, password string) *traffic {
	ctx, stop := context.WithCancel(e.t.Context())
	tr := &traffic{e: e, url: "amqp://" + user + ":" + password + "@" + gateway, stop: stop}
	tr.running.Go(func() {
		for next := 0; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			tr.publishUntilError(ctx, &next)
		}
	})
	e.t.Cleanup(tr.running.Wait)
	tr.awaitConfirms()
	return tr
}

// dial connects with a short heartbeat, because a removed container leaves its connections open.
func (tr *traffic) dial() (*amqp.Connection, error) {
	return amqp.DialConfig(tr.url, amqp.Config{Heartbeat: 2 * time.Second})
}

func (tr *traffic) publishUntilError(ctx context.Context, next *int) {
	connection, err := tr.dial()
	if err != nil {
		return
	}
	defer connection.Close()
	ch, err := connection.Channel()
	if err != nil || ch.Confirm(false) != nil {
		return
	}
	if _, err := ch.QueueDeclare(trafficQueue, true, false, false, false, amqp.Table{"x-queue-type": "quorum"}); err != nil {
		return
	}
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		*next++
		body := strconv.Itoa(*next)
		confirm, err := ch.PublishWithDeferredConfirm("", trafficQueue, false, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: []byte(body)})
		if err != nil {
			return
		}
		if ok, _ := confirm.WaitContext(ctx); !ok {
			return
		}
		tr.mu.Lock()
		tr.confirmed = append(tr.confirmed, body)
		tr.mu.Unlock()
	}
}

// awaitConfirms waits until the cluster has confirmed 20 more messages.
func (tr *traffic) awaitConfirms() {
	tr.e.t.Helper()
	count := func() int {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return len(tr.confirmed)
	}
	want := count() + 20
	tr.e.await("messages are confirmed through HAProxy", func() bool { return count() >= want })
}

// requireNoLoss stops publishing and checks that the queue holds every confirmed message.
func (tr *traffic) requireNoLoss() {
	tr.awaitConfirms()
	tr.stop()
	tr.running.Wait()
	stored := map[string]bool{}
	ch := client.Open(tr.e.t, tr.url)
	defer ch.Close()
	for _, d := range ch.Drain(trafficQueue) {
		stored[string(d.Body)] = true
	}
	for _, body := range tr.confirmed {
		if !stored[body] {
			tr.e.t.Fatalf("confirmed message %s is lost; %d were confirmed and %d are stored", body,
				len(tr.confirmed), len(stored))
		}
	}
}

// awaitRedundancy waits until three nodes run and the cluster can lose the node in c.
func awaitRedundancy(c *container) {
	c.e.t.Helper()
	c.exec("rabbitmqctl", "await_online_nodes", "3", "-t", "120")
	c.exec("rabbitmq-upgrade", "await_online_quorum_plus_one")
}
