package combination

import (
	"context"
	"fmt"
	"slices"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// This file has the MQTT clients that keep their state across connections.

// device is part of the name of each queue that is beside the route to the work queue, and so outside of the ledger.
const device = "device"

func (r *run) newSession(id, filter string, v mqtttest.Version) *mqtttest.Session {
	return &mqtttest.Session{ID: id, Filter: filter, Version: v, Window: 5, Silence: 8 * time.Second, Logf: r.note,
		Errorf: func(format string, a ...any) { r.violate("session", format, a...) }}
}

// roam keeps sessions connected, starting on consecutive nodes.
func (r *run) roam(ctx context.Context, first int, sessions ...*mqtttest.Session) (stop func()) {
	var addresses []string
	for _, n := range r.nodes {
		addresses = append(addresses, n.ClientIP()+":1883")
	}
	var stops []func()
	for i, s := range sessions {
		stops = append(stops, s.Roam(ctx, addresses, first+i))
	}
	return inTurn(stops)
}

func (r *run) awaitSessions(kind string, sessions ...*mqtttest.Session) {
	for _, s := range sessions {
		r.await(kind, func() error {
			if n := s.Pending(); n > 0 {
				return fmt.Errorf("%s has %d unfinished requests", s.ID, n)
			}
			return nil
		})
	}
}

// publishQoS2 has one session for each burst, and reconnects by itself.
func publishQoS2(ctx context.Context, b *burst, n *node) error {
	s := b.newSession(fmt.Sprint(device, "-burst", b.unsent[0].id), "", mqtttest.V5)
	s.Window = 20
	s.OnAnswer = func(p mqtttest.Packet, accepted bool) {
		b.recordAnswer(b.identify(p.Payload, b.bodySize).message, accepted)
	}
	s.OnResend = func(p mqtttest.Packet) {
		e := b.identify(p.Payload, b.bodySize)
		b.locked(func() { e.resends++ })
	}
	defer b.roam(ctx, slices.Index(b.nodes, n), s)()
	time.Sleep(slack) // so that the fault strikes the messages, and not CONNECT
	b.send(len(b.unsent), func(m *message, headers object) error {
		s.Publish(b.mqttPublish(m, headers))
		return nil
	})
	for s.Pending() > 0 && ctx.Err() == nil {
		time.Sleep(slack)
	}
	return ctx.Err()
}

// qos2Worker subscribes with QoS 2 in the session whose queue is the work queue.
func qos2Worker(p *plan) {
	var s *mqtttest.Session
	p.prepare = append(p.prepare, func(r *run) {
		s = r.newSession(mqttWorker, r.key, mqtttest.V5)
		s.Window, s.Silence = r.prefetch, never
		defer r.roam(r.t.Context(), 0, s)()
		r.awaitSessions("setup", s)
	})
	p.consume = func(ctx context.Context, w *worker, n *node) error {
		s.OnPublish = func(p mqtttest.Packet) error { return w.handle(p.Payload, func(reaction) error { return nil }) }
		w.subscribing()
		return s.Serve(ctx, n.ClientIP()+":1883")
	}
	p.verify = append(p.verify, func(r *run) { r.judgeOnce(s.ID, s.Received()) })
}

func (r *run) judgeOnce(receiver string, payloads []string) {
	if _, repeated := mqtttest.Compare(payloads, nil); len(repeated) > 0 {
		r.violate("exactly-once", "%s has got %.20q more than once", receiver, repeated)
	}
}

// besideRounds runs clients during the first round, and those with a fault or a command.
func (p *plan) besideRounds(plugin string, clients func(number int) bystander) {
	if !slices.Contains(p.plugins, plugin) {
		p.plugins = append(p.plugins, plugin)
	}
	for i := range p.rounds {
		if round := &p.rounds[i]; i == 0 || round.fault != nil || len(round.commands) > 0 {
			round.bystanders = append(round.bystanders, clients(i))
		}
	}
}

// recordTopic binds a queue to the topic of the same name. read returns all that it has got so far, in order.
func (p *plan) recordTopic(topic, queueType string) (read func(*run) []string) {
	p.prepare = append(p.prepare, func(r *run) {
		r.declareQueue(topic, object{"x-queue-type": queueType})
		r.bind(mqttExchange, topic, topic)
	})
	var all []string
	return func(r *run) []string {
		ctx, drop := context.WithCancel(r.t.Context())
		defer drop()
		ch, err := openChannel(ctx, r.nodes[0])
		for found := err == nil; found; {
			var d amqp.Delivery
			if d, found, err = ch.Get(topic, true); found {
				r.note("%s has %s", topic, d.Body)
				all = append(all, string(d.Body))
			}
		}
		if err != nil {
			r.abort("stuck", "reading %s: %v", topic, err)
		}
		return all
	}
}

// deviceTraffic lets a session publish to the subscribers of a filter while faults strike. Some subscriber must get
// each accepted message. judge gets the accepted payloads, and those of all subscribers.
func deviceTraffic(p *plan, topic, filter string, subscribers int, judge func(r *run, accepted, received []string)) {
	var sessions []*mqtttest.Session // the publisher is first
	for i, filter := range append([]string{""}, slices.Repeat([]string{filter}, subscribers)...) {
		version, first := pick(p, mqtttest.V311, mqtttest.V5), p.random.IntN(3)
		p.prepare = append(p.prepare, func(r *run) {
			sessions = append(sessions, r.newSession(fmt.Sprint(topic, i), filter, version))
			if s := sessions[i]; i == 0 && p.has("bridge") && subscribers == 1 { // an echo counts as a duplicate
				s.Bridge, s.Version, s.Filter = true, mqtttest.V311, topic
			}
			defer r.roam(r.t.Context(), first, sessions[i])()
			r.awaitSessions("setup", sessions[i])
		})
	}
	p.besideRounds("rabbitmq_mqtt", func(number int) bystander {
		first := p.random.IntN(3)
		return func(r *run) (begin, judge, stop func()) {
			ctx, cancel := context.WithTimeout(r.t.Context(), aftermath) // a round can last for hours
			leave := r.roam(ctx, first, sessions...)
			return func() {
				for i := range 20 {
					sessions[0].Publish(mqtttest.Packet{Topic: topic, Payload: fmt.Sprint(number, "/", i)})
				}
			}, func() {}, func() { cancel(); leave() }
		}
	})
	p.verify = append(p.verify, func(r *run) {
		defer r.roam(r.t.Context(), 0, sessions...)()
		sessions[0].Publish(mqtttest.Packet{Topic: topic, Payload: "last"}) // which follows any duplicates
		r.awaitSessions("stuck", sessions[0])
		var received []string
		r.await("lost", func() error {
			received = nil
			for _, s := range sessions {
				received = append(received, s.Received()...)
			}
			return lacks("the subscription "+filter, received, append(sessions[0].Accepted(), "last"))
		})
		judge(r, sessions[0].Accepted(), received)
	})
}

func lacks(receiver string, got, want []string) error {
	if missing, _ := mqtttest.Compare(got, want); len(missing) > 0 {
		return fmt.Errorf("%s has not got %q", receiver, missing)
	}
	return nil
}

// qos2Devices requires each message exactly once, both at a subscriber and in a bound queue.
func qos2Devices(p *plan) {
	const topic = device + "-orders"
	if !p.has("consume-mqtt") && pick(p, false, true) && p.has("quorum") {
		configured("mqtt.durable_queue_type = quorum")(p)
	}
	read := p.recordTopic(topic, pick(p, "classic", "quorum"))
	deviceTraffic(p, topic, topic, 1, func(r *run, accepted, received []string) {
		stored := read(r)
		if err := lacks("the queue "+topic, stored, accepted); err != nil {
			r.violate("lost", "%v", err)
		}
		r.judgeOnce("the queue "+topic, stored)
		r.judgeOnce("the subscription "+topic, received)
	})
}

// sharedDevices allows duplicates, because the members are granted QoS 1.
func sharedDevices(p *plan) {
	const topic = device + "-jobs"
	deviceTraffic(p, topic, "$share/"+device+"/"+topic, 2, func(*run, []string, []string) {})
}
