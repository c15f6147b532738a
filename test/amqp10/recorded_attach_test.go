package amqp10_test

var (
	settledLink    = with{"snd-settle-mode": 1}
	temporaryQueue = with{"dynamic": true, "capabilities": symbols{"temporary-queue"}}
	volatileQueue  = with{"dynamic": true, "expiry-policy": symbol("link-detach"), "capabilities": symbols{"rabbitmq:volatile-queue"}}
)

func addressedTo(address any) composite { return compose("properties", with{"to": address}) }

func subject(s string) composite { return compose("properties", with{"subject": s}) }

// attachScenarios covers addresses, termini and the other fields of attach.
func attachScenarios() scenarios {
	senders := func(targets ...any) func(*scenarioRun) {
		return func(r *scenarioRun) {
			s := r.connect()
			for _, target := range targets {
				s.sender(target)
			}
		}
	}
	receivers := func(sources ...any) func(*scenarioRun) {
		return func(r *scenarioRun) {
			s := r.connect()
			for _, source := range sources {
				s.receiver(source)
			}
		}
	}
	durable := func(address string) with { return with{"address": address, "durable": 1} }
	return scenarios{
		"v2-targets": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.bind("amq.direct", "q", "a/b c")
			r.bind("amq.direct", "q", "")
			s := r.connect()
			for _, target := range []string{"/queues/q", "/queues/%71", "/exchanges/amq.direct/a%2Fb%20c",
				"/exchanges/amq.direct", "/exchanges/amq.direct/"} {
				s.sender(target).publish(subject("ignored"), data(target))
			}
			s.consumer("/queues/q").drain(9)
		},
		"v2-sources": func(r *scenarioRun) {
			r.queue("a%2Fb%20%C3%A4", "classic")
			r.queue("quorum", "quorum")
			r.queue("stream", "stream")
			receivers("/queues/a%2Fb%20%C3%A4", "/queues/quorum", "/queues/stream")(r)
		},
		"v2-bad-targets": senders("/queues/", "/queues/%zz", "/queues/a/b",
			"/exchanges/", "/exchanges//q", "/exchanges/amq.default/q", "/exchanges/amq.direct/a/b", "/exchanges/amq.direct/%"),
		"v2-bad-sources":  receivers("/queues/", "/queues/%zz", "/queues/a/b", "/exchanges/amq.direct/k", nil),
		"missing-targets": senders("/queues/missing", "/exchanges/missing", "/exchanges/missing/k"),
		"missing-source":  receivers("/queues/missing"),
		"refused-handle-is-reusable": func(r *scenarioRun) {
			s := r.connect()
			s.sender("/queues/missing").detach()
			s.sender("/exchanges/amq.direct", with{"handle": 0})
		},
		"v1-targets": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.bind("amq.direct", "q", "k")
			r.bind("amq.direct", "q", "q")
			r.bind("amq.topic", "q", "a.*")
			s := r.connect()
			for _, target := range []string{"/exchange/amq.direct/k", "/exchange/amq.direct", "/topic/a.b", "/amq/queue/q",
				"/queue/q", "q", "/queue"} {
				s.sender(durable(target)).publish(subject("q"), data(target))
			}
			s.consumer("/queues/q").drain(9)
		},
		"v1-sources": func(r *scenarioRun) {
			r.queue("q", "classic")
			receivers(durable("/amq/queue/q"), durable("/queue/q"), durable("q"))(r)
		},
		"v1-subscriptions": func(r *scenarioRun) {
			s := r.connect()
			direct, topic := s.receiver(durable("/exchange/amq.direct/k")), s.receiver(durable("/topic/a.*"))
			s.publisher("/exchanges/amq.direct/k").publish(data("direct"))
			s.publisher("/exchanges/amq.topic/a.b").publish(data("topic"))
			direct.drain(2)
			topic.drain(2)
		},
		"v1-declares-queues": func(r *scenarioRun) {
			s := r.connect()
			s.sender(durable("/queue/a"))
			s.receiver(durable("b%2Fc"))
			m := r.management()
			m.call("GET", "/queues/a", nil)
			m.call("GET", "/queues/b%2Fc", nil)
		},
		"v1-declares-transient-queue": func(r *scenarioRun) {
			r.connect().sender("/queue/a")
			r.management().call("GET", "/queues/a", nil)
		},
		"v1-existing-quorum-queue": func(r *scenarioRun) {
			r.queue("q", "quorum")
			r.connect().sender("/queue/q").publish(data("a"))
		},
		"v1-bad-targets": senders("/nonsense/x", "/exchange/a/b/c", "/topic", "/amq/queue", "/queue/a/b",
			"/exchange/missing/k", "/amq/queue/missing"),
		"v1-bad-sources": receivers("/nonsense/x", "/queue", "/topic/a/b", durable("/exchange/missing/k"), "/amq/queue/missing"),
		"no-source":      func(r *scenarioRun) { r.connect().receiver(nil, with{"source": nil}) },
		"no-target":      func(r *scenarioRun) { r.connect().sender(nil, with{"target": nil}) },
		"no-client-terminus": func(r *scenarioRun) {
			r.queue("q", "classic")
			s := r.connect()
			s.sender("/queues/q", with{"source": nil})
			s.receiver("/queues/q", with{"target": nil})
		},
		"terminus-fields": func(r *scenarioRun) {
			r.queue("q", "classic")
			s := r.connect()
			terminus := with{"address": "/queues/q", "durable": 2, "expiry-policy": symbol("never"), "timeout": 5,
				"capabilities": symbols{"queue"}}
			client := with{"address": "client"}
			s.sender(terminus, with{"source": compose("source", client), "initial-delivery-count": 7})
			s.receiver(terminus, with{"target": compose("target", client), "max-message-size": 1000})
		},
		"outcomes": func(r *scenarioRun) {
			r.queue("q", "classic")
			receivers(with{"address": "/queues/q", "outcomes": symbols{"amqp:accepted:list"}, "default-outcome": compose("accepted")},
				with{"address": "/queues/q", "outcomes": symbols{"amqp:accepted:list", "nonsense"}})(r)
		},
		"settle-modes": func(r *scenarioRun) {
			r.queue("q", "classic")
			s := r.connect()
			for _, modes := range [][2]int{{0, 0}, {1, 0}, {2, 0}, {0, 1}, {1, 1}} {
				fields := with{"snd-settle-mode": modes[0], "rcv-settle-mode": modes[1]}
				s.sender("/queues/q", fields)
				s.receiver("/queues/q", fields)
			}
		},
		"transactions": func(r *scenarioRun) {
			coordinator := compose("coordinator", with{"capabilities": symbols{"amqp:local-transactions"}})
			r.connect().sender(nil, with{"target": coordinator})
		},
		"link-recovery": func(r *scenarioRun) {
			s := r.connect()
			s.sender("/exchanges/amq.direct", with{"unsettled": stringMap{"tag": nil}})
			s.sender("/exchanges/amq.direct", with{"incomplete-unsettled": true})
			s.sender("/exchanges/amq.direct", with{"unsettled": stringMap{}})
		},
		"internal-exchange": func(r *scenarioRun) {
			r.api("PUT", "exchanges/VHOST/x", `{"type":"fanout","internal":true}`)
			s := r.connect()
			s.sender("/exchanges/x")
			s.publisher(nil).publish(addressedTo("/exchanges/x"), data("a"))
		},
		"exclusive-queue": func(r *scenarioRun) {
			owner := r.management()
			owner.call("PUT", "/queues/q", stringMap{"exclusive": true})
			s := r.connect()
			s.receiver("/queues/q")
			s.sender("/queues/q").publish(data("a"))
			owner.begin(1).receiver("/queues/q").drain(2)
		},
		"dynamic-source": func(r *scenarioRun) {
			l := r.connect().receiver(temporaryQueue)
			other := r.connect()
			p := other.sender(l.address)
			p.publish(data("a"))
			p.detach()
			other.receiver(l.address)
			l.drain(2)
			address := l.address
			l.detach()
			other.sender(address)
		},
		"dynamic-target": func(r *scenarioRun) {
			s := r.connect()
			l := s.sender(temporaryQueue)
			l.publish(data("a"))
			reader := s.receiver(l.address)
			reader.drain(2)
			reader.detach()
			address := l.address
			l.detach()
			s.receiver(address)
		},
		"dynamic-unsupported": func(r *scenarioRun) {
			s := r.connect()
			s.sender(with{"dynamic": true})
			s.receiver(with{"dynamic": true})
			s.sender(volatileQueue)
			s.receiver(volatileQueue) // direct reply-to needs a settled link
			s.receiver(with{"address": "/queues/q", "dynamic": true, "capabilities": symbols{"temporary-queue"}})
		},
		"direct-reply-to": func(r *scenarioRun) {
			l := r.connect().receiver(volatileQueue, settledLink)
			l.credit(2, with{"echo": true})
			responder := r.connect()
			responder.sender(l.address).publish(data("by link"))
			responder.publisher(nil).publish(addressedTo(l.address), data("by to"))
			r.management().call("GET", l.address, nil)
		},
		"direct-reply-to-without-credit": func(r *scenarioRun) {
			l := r.connect().receiver(volatileQueue, settledLink)
			r.connect().sender(l.address).publish(data("dropped"))
			l.drain(1)
		},
		"direct-reply-to-after-detach": func(r *scenarioRun) {
			l := r.connect().receiver(volatileQueue, settledLink)
			address := l.address
			l.detach()
			r.management().call("GET", address, nil)
		},
	}
}

// accessScenarios covers permissions. A refusal ends the session, so each attempt has its own.
func accessScenarios() scenarios {
	return scenarios{
		"write-permission": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.permit(".*", `^amq\.fanout$`, ".*")
			c := r.open()
			c.begin(1).sender("/queues/q")
			c.begin(2).sender("/exchanges/amq.direct/k")
			c.begin(3).sender("/exchanges/missing")
			l := c.begin(4).sender(nil)
			l.publish(addressedTo("/exchanges/amq.fanout"), data("a"))
			l.publish(addressedTo("/exchanges/amq.direct"), data("b"))
		},
		"read-permission": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.permit(".*", ".*", `^amq\.gen`)
			c := r.open()
			c.begin(1).receiver("/queues/q")
			c.begin(2).receiver("/queues/missing")
			c.begin(3).receiver(with{"address": "/topic/a", "durable": 1})
		},
		"configure-permission": func(r *scenarioRun) {
			r.permit("", ".*", ".*")
			c := r.open()
			c.begin(1).sender(with{"address": "/queue/q", "durable": 1})
			c.begin(2).receiver(temporaryQueue)
		},
		"topic-permissions": func(r *scenarioRun) {
			r.api("PUT", "topic-permissions/VHOST/VHOST", `{"exchange":"amq.topic","write":"^a","read":"^a"}`)
			c := r.open()
			c.begin(1).publisher("/exchanges/amq.topic/a").publish(data("a"))
			c.begin(2).sender("/exchanges/amq.topic/b").publish(data("b"))
			c.begin(3).publisher(nil).publish(addressedTo("/exchanges/amq.topic/b"), data("c"))
			c.begin(4).publisher("/exchanges/amq.topic/a").publish(
				section("message-annotations", symbolMap{"x-cc": []any{"b"}}), data("d"))
			c.begin(5).receiver(with{"address": "/topic/b", "durable": 1})
		},
		"user-id": func(r *scenarioRun) {
			l := r.connect().publisher("/exchanges/amq.fanout")
			l.publish(compose("properties", with{"user-id": []byte(r.vhost)}), data("a"))
			l.publish(compose("properties", with{"user-id": []byte("other")}), data("b"))
		},
		"management-permissions": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.permit("", "", "")
			r.management().call("GET", "/queues/q", nil)
			r.management().call("PUT", "/queues/q", stringMap{})
			r.management().call("DELETE", "/queues/q", nil)
			r.management().call("DELETE", "/queues/q/messages", nil)
			r.management().call("PUT", "/exchanges/x", stringMap{})
			r.management().call("DELETE", "/exchanges/x", nil)
			r.management().call("POST", "/bindings", binding("amq.direct", "queue", "q", "k", nil))
			r.management().call("DELETE", "/bindings/src=amq.direct;dstq=q;key=k;args=", nil)
		},
		"dead-letter-permission": func(r *scenarioRun) {
			r.permit(".*", "", ".*")
			r.management().call("PUT", "/queues/q", stringMap{"arguments": stringMap{"x-dead-letter-exchange": "amq.fanout"}})
		},
	}
}
