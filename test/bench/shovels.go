package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// shovelRows measure the broker that runs a shovel. The broker at the other end of a remote shovel is always the first
// build of Leveret, and its costs are not counted.
func shovelRows() []row {
	tenth, third := []limit{{micros, 0.1, rabbitName}}, []limit{{micros, 1.0 / 3, rabbitName}}
	return []row{
		{key: "shovel-local", title: "local shovel moves a backlog", measureCluster: onShovel(within, moveBacklog("amqp091")), limits: tenth},
		{key: "shovel-local-protocol", title: "same, with the protocol local", measureCluster: onShovel(within, moveBacklog("local")), limits: tenth},
		{key: "shovel-pull", title: "shovel pulls a backlog from another broker", measureCluster: onShovel(pull, moveBacklog("amqp091")), limits: third},
		{key: "shovel-push", title: "shovel pushes a backlog to another broker", measureCluster: onShovel(push, moveBacklog("amqp091")), limits: third},
		{key: "shovel-idle-local", title: "1,000 idle local shovels", once: true, leveretOnly: true, measureCluster: onShovel(within, idleShovels)},
		{key: "shovel-idle-remote", title: "1,000 idle shovels from another broker", once: true, leveretOnly: true, measureCluster: onShovel(pull, idleShovels)},
		{key: "shovel-blocked-pull", title: "shovel pulls 1 MiB messages for a full queue", once: true, leveretOnly: true, measureCluster: onShovel(pull, blockedShovel)},
		{key: "shovel-blocked-push", title: "shovel pushes 1 MiB messages to a full queue", once: true, leveretOnly: true, measureCluster: onShovel(push, blockedShovel)},
	}
}

// A placement says which ends of a shovel are on the broker that runs it.
type placement int

const (
	within placement = iota // both
	pull                    // the destination
	push                    // the source
)

// shovelEnds are the broker that runs shovels, and the brokers of their queues.
type shovelEnds struct{ owner, source, dest *broker }

type shovelFunc func(context.Context, *runner, shovelEnds) ([]metric, error)

// onShovel wraps a measurement so that it runs on new brokers.
func onShovel(where placement, measure shovelFunc) clusterFunc {
	return func(ctx context.Context, r *runner, p *product) (fs []metric, err error) {
		n := make(cluster, 2)
		defer func() { err = errors.Join(err, n.close()) }()
		if n[0], err = newBroker(ctx, p, r.scratch, withShovels); err != nil {
			return nil, err
		}
		e := shovelEnds{n[0], n[0], n[0]}
		if where != within {
			if n[1], err = newBroker(ctx, r.primary(), r.scratch, amqpOnly); err != nil {
				return nil, err
			}
			if where == pull {
				e.source = n[1]
			} else {
				e.dest = n[1]
			}
		}
		defer r.notePeak(n[:1])
		return measure(ctx, r, e)
	}
}

// define starts a shovel with the default settings from the load generator's queue i to the queue dest.
func (e shovelEnds) define(ctx context.Context, i int, protocol string) error {
	uri := func(b *broker) string {
		if b == e.owner {
			return "amqp://"
		}
		return b.uri() + "%2F"
	}
	body, err := json.Marshal(map[string]any{"value": map[string]string{
		"src-protocol": protocol, "src-uri": uri(e.source), "src-queue": "bench-" + strconv.Itoa(i),
		"dest-protocol": protocol, "dest-uri": uri(e.dest), "dest-queue": "dest"}})
	if err != nil {
		return err
	}
	url := "http://" + address(e.owner.http) + "/api/parameters/shovel/%2F/s" + strconv.Itoa(i)
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.SetBasicAuth("guest", "guest")
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); response.StatusCode != http.StatusCreated {
		return fmt.Errorf("define a shovel: %s: %s", response.Status, body)
	}
	return err
}

// shovelTimeout bounds the wait for shovels to start, or to move a backlog.
const shovelTimeout = 5 * time.Minute

// awaitState waits until n shovels of a Leveret are in a state, and returns how many messages they hold.
func (e shovelEnds) awaitState(ctx context.Context, n int, state string) (pending int, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, shovelTimeout, fmt.Errorf("the shovels are not %s", state))
	defer cancel()
	for {
		body, _, err := e.owner.get(ctx, e.owner.http, "/api/shovels")
		var all []struct {
			State   string `json:"link_state"`
			Pending int    `json:"pending"`
		}
		if err == nil {
			err = json.Unmarshal(body, &all)
		}
		matching, pending := 0, 0
		for _, s := range all {
			if s.State == state {
				matching, pending = matching+1, pending+s.Pending
			}
		}
		if err != nil || matching == n {
			return pending, err
		}
		if err := sleep(ctx, 100*time.Millisecond); err != nil {
			return 0, err
		}
	}
}

// declareDest declares the queue dest. Close the connection after use.
func (e shovelEnds) declareDest(args amqp.Table) (*amqp.Connection, *amqp.Channel, error) {
	c, ch, err := e.dest.channel()
	if err != nil {
		return nil, nil, err
	}
	if _, err := ch.QueueDeclare("dest", true, false, false, false, args); err != nil {
		return nil, nil, errors.Join(err, c.Close())
	}
	return c, ch, nil
}

// moveBacklog measures a shovel from its definition until the destination has all messages. The source is filled
// before, and nothing consumes from the destination.
func moveBacklog(protocol string) shovelFunc {
	return func(ctx context.Context, r *runner, e shovelEnds) ([]metric, error) {
		count := e.owner.pickCount(200_000, 1_000_000)
		c, ch, err := e.declareDest(nil)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		// The pause lets the broker finish the background work of its startup and of the fill.
		if err := errors.Join(r.fill(ctx, e.source, count, 128), sleep(ctx, r.warmup())); err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, shovelTimeout)
		defer cancel()
		return cluster{e.owner}.timed("", r.scaled(count), 0, func() error {
			if err := e.define(ctx, 0, protocol); err != nil {
				return err
			}
			_, err := awaitMessages(ctx, ch, "dest", r.scaled(count))
			return err
		})
	}
}

// idleShovels measures the CPU usage of the whole broker, and the memory that each shovel adds. Each shovel has its
// own source queue.
func idleShovels(ctx context.Context, r *runner, e shovelEnds) ([]metric, error) {
	n := r.scaled(1000)
	if err := e.source.declare(ctx, r, n); err != nil {
		return nil, err
	}
	before, err := e.owner.procValue("status", "RssAnon:")
	for i := 0; i < n && err == nil; i++ {
		err = e.define(ctx, i, "amqp091")
	}
	if err == nil {
		_, err = e.awaitState(ctx, n, "running")
	}
	if err != nil {
		return nil, err
	}
	cores, err := cluster{e.owner}.cores(ctx, r.idle/2, r.idle)
	if err != nil {
		return nil, err
	}
	after, err := e.owner.procValue("status", "RssAnon:")
	return []metric{{"idle", percent, 100 * cores[0]}, {"each", kilobytes, (after - before) * 1.024 / float64(n)}}, err
}

// blockedShovel measures a shovel whose destination rejects every message. Its prefetch limit of 1,000 would admit
// the whole backlog. The growth of the RSS is the peak while the shovel retries.
func blockedShovel(ctx context.Context, r *runner, e shovelEnds) ([]metric, error) {
	const count, size = 500, 1 << 20
	c, _, err := e.declareDest(amqp.Table{"x-max-length-bytes": 1, "x-overflow": "reject-publish"})
	if err != nil {
		return nil, err
	}
	if err := errors.Join(c.Close(), r.fill(ctx, e.source, count, size), e.owner.stop()); err != nil {
		return nil, err
	}
	// After a restart, the heap has no free space from the fill that would hide the shovel's use.
	if _, err := e.owner.start(ctx); err != nil {
		return nil, err
	}
	before, err := e.owner.procValue("status", "RssAnon:")
	if err := errors.Join(err, e.define(ctx, 0, "amqp091")); err != nil {
		return nil, err
	}
	held, peak := 0, before
	err = pace(ctx, 10, r.duration, func() error {
		pending, stateErr := e.awaitState(ctx, 1, "blocked")
		now, err := e.owner.procValue("status", "RssAnon:")
		held, peak = max(held, pending), max(peak, now)
		return errors.Join(stateErr, err)
	})
	return []metric{{"buffered", megabytes, float64(held) * size / 1e6},
		{"RSS growth", megabytes, (peak - before) * 1024 / 1e6}}, err
}
