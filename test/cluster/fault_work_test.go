package cluster

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The limits of the rate-limited workloads. Their publishers are slower, so that a backlog drains at the limit.
const (
	limitedRate        = 200
	limitedBurst       = 40
	limitedPublishRate = 30
	// limitedPrefetch is small, because deliveries that waited for a frozen node arrive together.
	limitedPrefetch = 5
)

// workWorkloads returns the scheduled, rate-limited and grouped workloads. Each
// runs on a quorum queue with arguments, and on a mirrored queue with a policy.
func workWorkloads() (all []workload) {
	for _, kind := range []struct {
		name     string
		flags    workload
		settings map[string]any
	}{
		{"scheduled", workload{scheduled: true}, map[string]any{"schedule-header": dueHeader}},
		{"limited", workload{limited: true}, map[string]any{"delivery-rate": limitedRate, "delivery-burst": limitedBurst}},
		{"grouped", workload{grouped: true}, map[string]any{"group-by": "header:" + keyHeader, "group-mode": "ordered"}},
	} {
		quorum := kind.flags
		quorum.replicas, quorum.available = 3, true
		mirrored := quorum
		quorum.queue, quorum.arguments = "load."+kind.name+".q", quorumArguments(3)
		mirrored.queue, mirrored.policy = "load."+kind.name+".m", map[string]any{"ha-mode": "all"}
		for key, value := range kind.settings {
			quorum.arguments["x-"+key], mirrored.policy[key] = value, value
		}
		all = append(all, quorum, mirrored)
	}
	return all
}

// workHeaders returns the headers of a message of a scheduled or grouped workload. Only the messages of one channel
// have a defined order, so each channel has its own keys.
func (l *load) workHeaders(channel, number int) amqp.Table {
	switch {
	case l.scheduled:
		return amqp.Table{dueHeader: time.Now().Add(rand.N(1500 * time.Millisecond)).UnixMilli()}
	case l.grouped:
		return amqp.Table{keyHeader: fmt.Sprint(channel, "-", number%16)}
	}
	return nil
}

// checkWork checks a delivery against the due time, the rate limit or the order of its key. The consumer calls it
// before recordDelivery.
func (l *load) checkWork(d *amqp.Delivery, subscribed time.Time) {
	var err error
	switch {
	case l.scheduled:
		// The leader's clock decides, and may be wrong during a clock fault.
		if late := lateness(d, time.Now()); late < 0 && !l.clockFault.Load() {
			err = fmt.Errorf("message %q was delivered %v early", d.MessageId, -late)
		}
	case l.limited:
		err = l.meter.add()
	case l.grouped:
		key, number := keyOf(d)
		l.mu.Lock()
		excused, first := l.replayable, number < len(l.messages) && !l.messages[number].delivered
		overtaken := first && number >= excused && l.order.isOvertaken(key, number)
		l.mu.Unlock()
		if err = l.order.deliver(key, number, subscribed, excused); overtaken {
			err = fmt.Errorf("key %s: message %d was first delivered after a later message", key, number)
		}
	}
	if err != nil {
		l.t.Errorf("%s: %v", l.queue, err)
	}
}

// keyOf returns the key of a message, and its number, which is the last word of its ID.
func keyOf(d *amqp.Delivery) (key string, number int) {
	key, _ = d.Headers[keyHeader].(string)
	_, _ = fmt.Sscan(d.MessageId[strings.LastIndexByte(d.MessageId, ' ')+1:], &number) // callers check the ID
	return key, number
}
