package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// webRows measure the management API and the metrics endpoints.
func webRows() []row {
	return []row{
		{key: "boot", title: "boot on an empty directory, management API and metrics on", fresh: true, with: withWeb, measure: coldStart},
		{key: "api", title: "management API: all of 1,000 queues; until a publish shows", fresh: true, with: withWeb, once: true, measure: webQueues},
		{key: "api-many", title: "10,000 queues (RabbitMQ: 1,000): a sorted page of 100, metrics, metrics per queue", fresh: true, with: withWeb, once: true, measure: webMany},
		{key: "api-tools", title: "CLI tools and API lists: 2,000 queues and schedules, 1,000 connections, 200 policies and virtual hosts", fresh: true, with: withWeb, once: true, leveretOnly: true, measure: webTools},
	}
}

// get sends a GET request to one of the broker's ports. It returns the body and
// the time in milliseconds until all of it was received.
func (b *broker) get(ctx context.Context, port int, path string) (body []byte, took float64, err error) {
	return b.request(ctx, http.MethodGet, port, path)
}

func (b *broker) request(ctx context.Context, method string, port int, path string) ([]byte, float64, error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+address(port)+path, nil)
	if err != nil {
		return nil, 0, err
	}
	r.SetBasicAuth("guest", "guest")
	began := time.Now()
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", path, resp.Status)
	}
	return body, float64(time.Since(began).Microseconds()) / 1e3, err
}

// median returns the median time of several requests, in milliseconds.
func (b *broker) median(ctx context.Context, port int, path string) (float64, error) {
	var all []float64
	for range 7 {
		_, took, err := b.get(ctx, port, path)
		if err != nil {
			return 0, err
		}
		all = append(all, took)
	}
	slices.Sort(all)
	return all[len(all)/2], nil
}

// declare declares n durable queues.
func (b *broker) declare(ctx context.Context, r *runner, n int) error {
	_, err := r.generate(ctx, b, "--declares", strconv.Itoa(n), "--durable", "yes", "--keep", "--pipeline", "1000")
	return err
}

func webQueues(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	if err := b.declare(ctx, r, 1000); err != nil {
		return nil, err
	}
	list, err := b.median(ctx, b.http, "/api/queues")
	if err != nil {
		return nil, err
	}
	delay, err := b.visibilityDelay(ctx)
	return []metric{{"list", millis, list}, {"shows after", millis, delay}}, err
}

// visibilityDelay returns how many milliseconds after its confirm a message appears in the API's
// queue statistics.
func (b *broker) visibilityDelay(ctx context.Context) (float64, error) {
	c, ch, err := b.channel()
	if err != nil {
		return 0, err
	}
	defer c.Close()
	if _, err := ch.QueueDeclare("seen", true, false, false, false, nil); err != nil {
		return 0, err
	}
	if err := ch.Confirm(false); err != nil {
		return 0, err
	}
	confirm, err := ch.PublishWithDeferredConfirmWithContext(ctx, "", "seen", false, false,
		amqp.Publishing{DeliveryMode: amqp.Persistent})
	if err != nil {
		return 0, err
	}
	confirm.Wait()
	for began := time.Now(); ; {
		body, _, err := b.get(ctx, b.http, "/api/queues/%2F/seen")
		if err != nil {
			return 0, err
		}
		var q struct{ Messages int }
		if err := json.Unmarshal(body, &q); err != nil {
			return 0, err
		}
		if q.Messages > 0 {
			return float64(time.Since(began).Microseconds()) / 1e3, nil
		}
		if time.Since(began) > time.Minute {
			return 0, fmt.Errorf("the publish did not appear in the API within a minute")
		}
	}
}

func webMany(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	if err := b.declare(ctx, r, b.pickCount(1000, 10_000)); err != nil {
		return nil, err
	}
	page, err := b.median(ctx, b.http, "/api/queues?page=1&page_size=100&sort=messages&sort_reverse=true")
	if err != nil {
		return nil, err
	}
	metrics, err := b.median(ctx, b.metrics, "/metrics")
	if err != nil {
		return nil, err
	}
	each, err := b.median(ctx, b.metrics, "/metrics/per-object")
	return []metric{{"page", millis, page}, {"metrics", millis, metrics}, {"per queue", millis, each}}, err
}

func webTools(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	section := func(count int, members string) (all []json.RawMessage) {
		for i := range r.scaled(count) {
			all = append(all, json.RawMessage(strings.ReplaceAll(`{"name":"NAME"`+members+"}", "NAME", objectName(i))))
		}
		return all
	}
	definitions, _ := json.Marshal(map[string]any{ // cannot fail: the items are valid
		"vhosts":     section(200, ""),
		"queues":     section(2000, `,"vhost":"/","durable":true`),
		"policies":   section(200, `,"vhost":"/","pattern":"(^|-)NAME$","definition":{"max-length":1}`),
		"parameters": section(2000, `,"vhost":"/","component":"schedule","value":{"cron":"@yearly","queue":"NAME"}`),
	})
	file := filepath.Join(b.dir, "definitions.json")
	if err := os.WriteFile(file, definitions, 0o600); err != nil {
		return nil, err
	}
	for range r.scaled(1000) {
		c, err := amqp.Dial(b.uri())
		if err != nil {
			return nil, err
		}
		defer c.Close()
	}
	var all []metric
	for _, command := range [][]string{{"import_definitions", file}, {"list_schedules"}, {"report"},
		{"set_permissions_globally", "guest", ".*", ".*", ".*"}, {"close_all_connections", "bench"}} {
		began := time.Now()
		if _, err := b.tool(ctx, append([]string{"ctl"}, command...)...); err != nil {
			return nil, err
		}
		all = append(all, metric{command[0], millis, milliseconds(time.Since(began))})
	}
	usage, usageErr := b.median(ctx, b.http, "/api/leveret/policy-usage")
	page, err := b.median(ctx, b.http, "/api/leveret/schedules?page=1&page_size=50")
	return append(all, metric{"policy usage", millis, usage}, metric{"schedules", millis, page}), cmp.Or(usageErr, err)
}
