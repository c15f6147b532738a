package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const scheduleCount = 10_000

func scheduleRows() []row {
	all := []row{{key: "schedules-idle", title: "10,000 idle schedules: cost above an empty node, and its ratio to 1,000",
		once: true, leveretOnly: true, measureCluster: idleSchedules,
		limits: []limit{{"CPU " + times, growthLimit, itself}, {"RSS " + times, growthLimit, itself}}}}
	for _, c := range []struct {
		key, title string
		scheduleTargets
	}{
		{"queue", "one queue", scheduleTargets{queues: 1}},
		{"queues", "100 queues", scheduleTargets{queues: 100}},
		{"exchange", "a direct exchange", scheduleTargets{queues: 1, exchange: "amq.direct"}},
	} {
		w := row{key: "schedules-due-" + c.key, title: "10,000 schedules due at once for " + c.title + ", relative to a client",
			leveretOnly: true, with: withWeb, measureNodes: c.measureDue, limits: []limit{{times, 5, itself}}}
		replicated := w
		replicated.key, replicated.title, replicated.nodes = w.key+"-3", "same, 3 nodes with quorum queues", 3
		all = append(all, w, replicated)
	}
	return all
}

// scheduleTargets are the queues over which schedules are spread. The name of a queue is also its routing key.
type scheduleTargets struct {
	queues   int
	exchange string
}

// declare creates the queues, and returns a trial with them as its objects. Its clients use the node of the queues.
func (s scheduleTargets) declare(ctx context.Context, n cluster) (*trial, error) {
	t, err := newTrial(ctx, cluster{n[0], n[0]}, s.queues)
	if err != nil {
		return nil, err
	}
	kind := "classic"
	if len(n) > 1 {
		kind = "quorum"
	}
	bind := func(ch *amqp.Channel, name string) error { return ch.QueueBind(name, name, "amq.direct", false, nil) }
	return t, inOrder(declareQueues(ofQueueType(kind)), forEachObject(bind))(t)
}

// scheduleValue returns a schedule that runs every hour, at the minute and second of due.
func scheduleValue(due time.Time, target string) string {
	return fmt.Sprintf(`{"cron":"%d %d * * * *","timezone":"America/New_York",%s,"celery":{"task":"app.report","args":[1]}}`,
		due.Second(), due.UTC().Minute(), target)
}

// runOnce imports schedules, and returns how long after their common time all runs are stored. The queues must be
// empty, and count must be a multiple of their number. The result includes up to one interval of awaitMessages.
func (s scheduleTargets) runOnce(t *trial, count int) (time.Duration, error) {
	due := time.Now().Add(4*time.Second + time.Duration(count)*time.Millisecond/2).Truncate(time.Second)
	parameters := make([]string, count)
	for i := range parameters {
		target := fmt.Sprintf(`"queue":%q`, objectName(i%s.queues))
		if s.exchange != "" {
			target = fmt.Sprintf(`"exchange":%q,"routing-key":%q`, s.exchange, objectName(i%s.queues))
		}
		parameters[i] = fmt.Sprintf(`{"component":"schedule","vhost":"/","name":%q,"value":%s}`, objectName(i),
			scheduleValue(due, target))
	}
	if _, err := t.request("POST", "definitions", `{"parameters":[`+strings.Join(parameters, ",")+`]}`); err != nil {
		return 0, err
	}
	if late := time.Since(due) + time.Second; late > 0 {
		return 0, fmt.Errorf("the import ended %v too late for the time of the schedules; repeat on an idle machine", late)
	}
	if err := sleep(t.ctx, time.Until(due)); err != nil {
		return 0, err
	}
	if err := forEachObject(func(ch *amqp.Channel, name string) error {
		_, err := awaitMessages(t.ctx, ch, name, count/s.queues)
		return err
	})(t); err != nil {
		return 0, fmt.Errorf("wait for the runs: %w", err)
	}
	// A queue counts a message before it is stored. The confirm of a later message proves that it is.
	_, err := s.publish(t, s.queues)
	return time.Since(due), err
}

// publish sends messages like those of the schedules without waiting, and returns the time until the last confirm.
func (s scheduleTargets) publish(t *trial, count int) (_ time.Duration, err error) {
	began, id := time.Now(), strings.Repeat("0", 36)
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, MessageId: id, CorrelationId: id, Timestamp: began,
		ContentType: "application/json", ContentEncoding: "utf-8", Body: []byte("[[1],{},{}]"),
		Headers: amqp.Table{"x-schedule": "o1000", "x-schedule-time": began.UnixMilli(), "task": "app.report", "id": id}}
	confirms := make([]*amqp.DeferredConfirmation, count)
	for i := 0; i < count && err == nil; i++ {
		confirms[i], err = t.channels[0].PublishWithDeferredConfirm(s.exchange, objectName(i%s.queues), true, false, m)
	}
	for i := 0; i < count && err == nil; i++ {
		if !confirms[i].Wait() {
			err = fmt.Errorf("message %d was not confirmed", i+1)
		}
	}
	return time.Since(began), err
}

// measureDue compares the schedules with the median of three passes of a client.
func (s scheduleTargets) measureDue(ctx context.Context, r *runner, n cluster) ([]metric, error) {
	ctx, cancel := context.WithTimeout(ctx, growthTimeout)
	defer cancel()
	t, err := s.declare(ctx, n)
	if err != nil {
		return nil, err
	}
	count := r.scaled(scheduleCount/s.queues) * s.queues
	took, err := s.runOnce(t, count)
	passes := make([]time.Duration, 3)
	for i := 0; i < len(passes) && err == nil; i++ {
		if _, err = n.cpuUntilQuiet(ctx, make([]time.Duration, len(n))); err == nil {
			passes[i], err = s.publish(t, count)
		}
	}
	client := quantile(passes, 0.5)
	return []metric{{"schedules", millis, milliseconds(took)}, {"client", millis, milliseconds(client)},
		{"", times, float64(took) / float64(client)}}, err
}

// idleSchedules measures a new node for each number of schedules, after each schedule has run once.
func idleSchedules(ctx context.Context, r *runner, p *product) ([]metric, error) {
	var cores, rss [3]float64
	usual := r.scaled(scheduleCount / growthFactor)
	for i, count := range []int{0, usual, usual * growthFactor} {
		if _, err := onCluster(0, withWeb, func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
			if err := runSchedulesAndPurge(ctx, n, count); err != nil {
				return nil, err
			}
			each, err := n.cores(ctx, r.idle/2, r.idle)
			kiB, rssErr := n[0].procValue("status", "VmRSS:")
			cores[i], rss[i] = sum(each), kiB*1024/1e6
			return nil, errors.Join(err, rssErr)
		})(ctx, r, p); err != nil {
			return nil, fmt.Errorf("%d schedules: %w", count, err)
		}
	}
	// The floors keep the noise between two nodes out of the ratios.
	cpu, memory := max(cores[2]-cores[0], 0), max(rss[2]-rss[0], 0)
	return []metric{{"CPU", percent, 100 * cpu},
		{"CPU", times, cpu / max(cores[1]-cores[0], growthFloor.Seconds()/r.idle.Seconds())},
		{"RSS", megabytes, memory}, {"RSS", times, memory / max(rss[1]-rss[0], 1)}}, nil
}

// runSchedulesAndPurge leaves schedules that have run once, but no messages and no clients.
func runSchedulesAndPurge(ctx context.Context, n cluster, count int) error {
	ctx, cancel := context.WithTimeout(ctx, growthTimeout)
	defer cancel()
	s := scheduleTargets{queues: 1}
	t, err := s.declare(ctx, n)
	if err == nil {
		_, err = s.runOnce(t, count)
	}
	if err == nil {
		_, err = t.channels[0].QueuePurge(objectName(0), false)
	}
	return err
}
