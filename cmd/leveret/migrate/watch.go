package migrate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
)

const (
	maxPollInterval = time.Second
	streamNotEmpty  = "the stream has messages on Leveret, and another copy could duplicate them"
)

var errShovelRemoved = errors.New("was removed while this command ran; run the command again to create it again")

// watch starts the shovels, and polls until all queues have reached the goal. It outlasts restarts of either broker.
func (m *migration) watch(ctx context.Context) error {
	for {
		began := time.Now()
		err := m.poll(ctx)
		if err == nil {
			err = m.startShovels(ctx)
		}
		if err == nil && m.leastState() >= goals[m.until] {
			// Clients may have added bindings or exchanges on RabbitMQ in the meantime.
			if err = m.importNew(ctx); err == nil {
				m.showResult()
				return nil
			}
		}
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, errShovelRemoved), api.HasStatus(err, http.StatusUnauthorized),
			api.HasStatus(err, http.StatusBadRequest):
			return err
		case err != nil:
			for _, q := range m.queues {
				q.forget()
			}
			m.out.retrying(err)
		default:
			m.out.progress(m.moving(), time.Now())
		}
		if !m.pause(ctx, began) {
			m.out.table(queueRows(m.moving()))
			return ctx.Err()
		}
	}
}

// pause waits until the next poll is due, and reports whether ctx is still live. A slow poll gets as long a pause, so
// that polling leaves a busy broker time for its messages.
func (m *migration) pause(ctx context.Context, began time.Time) bool {
	d := max(min(m.quietPeriod/10, maxPollInterval), min(time.Since(began), m.quietPeriod/2))
	return clocks.Sleep(d, ctx.Done())
}

func (m *migration) leastState() state {
	least := done
	for _, q := range m.moving() {
		least = min(least, q.state)
	}
	return least
}

func (m *migration) importNew(ctx context.Context) error {
	var source definitions
	if err := m.rabbit.get(ctx, "definitions", &source); err != nil {
		return err
	}
	return m.importDefinitions(ctx, source)
}

// poll takes a sample of each queue.
func (m *migration) poll(ctx context.Context) error {
	listed, err := m.refreshQueues(ctx)
	if err != nil {
		return err
	}
	queues := m.moving()
	samples, err := m.sampleRabbit(ctx, queues, listed)
	if err != nil {
		return err
	}
	shovels, err := m.leveret.shovelStatuses(ctx)
	if err != nil {
		return err
	}
	targets, err := listQueues(ctx, m.leveret, withStatistics)
	if err != nil {
		return err
	}
	now := time.Now()
	for i, q := range queues {
		s, name := samples[i], object{q.VHost, shovelName(m.id, q.Name)}
		if s.shovel, s.target = shovels[name], targets[q.object]; s.shovel == nil && q.hasShovel {
			if err := m.leveret.get(ctx, parameterPath(name), nil); api.HasStatus(err, http.StatusNotFound) {
				return fmt.Errorf("the shovel of queue %v %w", q.object, errShovelRemoved)
			}
			s.shovel = &shovelStatus{shovelRun: shovelRun{State: "starting"}}
		}
		q.hasShovel = s.shovel != nil
		if q.isStream() && !q.hasShovel && s.target != nil && s.target.Ready > 0 {
			q.skip = streamNotEmpty
			m.out.warn("stream %v is skipped: %s; to copy it, delete it on Leveret and pass --reimport", q.object, q.skip)
		}
		q.observe(s, now, m.options)
	}
	return nil
}

// refreshQueues lists RabbitMQ's queues, and imports those that are new.
func (m *migration) refreshQueues(ctx context.Context) (map[object]*queueInfo, error) {
	listed, err := listQueues(ctx, m.rabbit, withoutFigures)
	if err != nil {
		return nil, err
	}
	unknown := map[object]bool{}
	for key, info := range listed {
		if m.whySkipped(info) == "" {
			unknown[key] = true
		}
	}
	for _, q := range m.queues {
		delete(unknown, q.object)
	}
	if len(unknown) > 0 && !m.finish {
		if err := m.importNew(ctx); err != nil {
			return nil, err
		}
	}
	m.addQueues(listed)
	return listed, nil
}

// sampleRabbit reads RabbitMQ's part of the samples.
func (m *migration) sampleRabbit(ctx context.Context, queues []*queue, listed map[object]*queueInfo) ([]sample, error) {
	at := time.Now()
	var totals map[object]*queueInfo
	var consumers map[object]int64
	var err error
	if slices.ContainsFunc(queues, func(q *queue) bool { return q.isDue(at, m.quietPeriod) }) {
		if totals, err = listQueues(ctx, m.rabbit, withTotals); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(queues, (*queue).needsStatistics) {
		if consumers, err = m.rabbit.listedConsumers(ctx); api.HasStatus(err, http.StatusBadRequest) {
			m.out.warn("RabbitMQ's statistics are disabled, so the consumers of streams and of quorum queues with a " +
				"single active consumer cannot be counted; check them with: rabbitmqctl list_consumers")
		} else if err != nil {
			return nil, err
		}
	}
	samples := make([]sample, len(queues))
	unreachable := map[string]error{} // by virtual host
	for i, q := range queues {
		s := &samples[i]
		if s.at = at; totals[q.object] != nil {
			s.total = totals[q.object].Messages
		}
		if q.needsStatistics() {
			s.listed = consumers[q.object]
		}
		if s.deleted, s.err = listed[q.object] == nil, unreachable[q.VHost]; s.deleted || s.err != nil {
			continue
		}
		c, err := m.rabbit.connect(ctx, q.VHost)
		if err != nil {
			s.err, unreachable[q.VHost] = err, err
			continue
		}
		if s.ready, s.consumers, s.err = inspect(ctx, c, q.Name); hasCode(s.err, message.AccessRefused) {
			s.err = fmt.Errorf("%w; %s", s.err, m.rabbit.grantAdvice(q.VHost))
		}
	}
	return samples, ctx.Err()
}

// startShovels creates the shovels that are missing, except those that would lose messages.
func (m *migration) startShovels(ctx context.Context) error {
	started, queues := int64(0), m.moving()
	for _, q := range queues {
		s := q.last
		if q.hasShovel || s.err != nil || s.target == nil {
			continue
		}
		if !q.isStream() && m.leavesRetries(q.others, s.target) {
			if s.ready > 0 { // an empty queue becomes done without a shovel
				q.state, q.note = switchPublishers, retriesWait
			}
			continue
		}
		if q.forget(); q.isStream() && s.target.Messages == nil {
			q.note = "Leveret does not report the length of the stream"
			continue
		}
		if !m.allowDrops && !q.isStream() {
			source := &queueInfo{}
			if _, limited := s.target.limit("max-length-bytes"); limited && s.ready > 0 {
				if err := m.rabbit.get(ctx, api.Path("queues", q.VHost, q.Name), source); err != nil {
					return err
				}
			}
			source.Ready, source.Consumers = s.ready, q.others
			if q.state, q.note = holdBack(source, s.target); q.note != "" {
				continue
			}
		}
		m.warnAboutBCC(s.target)
		p := shovelParameter{object{q.VHost, shovelName(m.id, q.Name)},
			shovelValue(q, uriIn(*m.rabbit.amqp, q.VHost), prefetchFor(len(queues)))}
		if err := m.leveret.putShovel(ctx, p); err != nil {
			return err
		}
		q.hasShovel = true
		started++
	}
	if started > 0 {
		m.out.line("Created %s from %s.", count(started, "shovel"), m.rabbit.amqpAddress())
	}
	return nil
}

// showResult prints the final state of each queue, and the next step.
func (m *migration) showResult() {
	m.out.table(queueRows(m.queues))
	for _, q := range m.moving() {
		if !q.hasShovel && q.state != done {
			m.out.warn("queue %v has no shovel yet, and gets one only while this command runs", q.object)
		}
	}
	m.out.line("%s", nextStep(m.leastState()))
}

// nextStep returns the advice for a migration whose slowest queue is in the given state.
func nextStep(least state) string {
	switch least {
	case failed, blocked:
		return "Next: fix the queues that are failed or blocked."
	case checking, copying:
		return "Next: wait until all queues have caught up."
	case switchConsumers:
		return "Next: restart the consumers with Leveret's address."
	case switchPublishers:
		return "Next: restart the remaining publishers with Leveret's address, and wait for the quiet period."
	}
	return "Next: when no publisher uses RabbitMQ any more, run the command with --finish."
}
