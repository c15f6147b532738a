package amqp10_test

import (
	"fmt"
	"strings"
)

// publishScenarios covers transfers to the broker and their outcomes.
func publishScenarios() scenarios {
	// toQueue runs f with a link to an empty queue, and then shows on another connection what the queue holds.
	toQueue := func(fields with, f func(l *rawLink)) func(*scenarioRun) {
		return func(r *scenarioRun) {
			r.queue("q", "classic")
			f(r.connect().publisher("/queues/q", fields))
			r.connect().consumer("/queues/q").drain(9)
		}
	}
	payload := func(sections ...any) func(*scenarioRun) {
		return toQueue(nil, func(l *rawLink) { l.publish(sections...) })
	}
	more, settled := with{"more": true}, with{"settled": true}
	whole := encodeAll(data("abcdef"))
	all := scenarios{
		"all-sections": payload(
			compose("header", with{"durable": true, "priority": 7, "ttl": 600000}),
			section("delivery-annotations", symbolMap{"x-hop": 1}),
			section("message-annotations", symbolMap{"x-mine": "a"}),
			compose("properties", with{"message-id": uint64(1), "correlation-id": "c", "content-type": symbol("text/plain"), "group-id": "g"}),
			section("application-properties", stringMap{"n": int32(1)}),
			data("a"), data("b"),
			section("footer", symbolMap{"x-sum": uint32(3)})),
		"value-and-sequence": toQueue(nil, func(l *rawLink) {
			l.publish(section("amqp-value", stringMap{"a": []any{1, nil}}))
			l.publish(section("amqp-sequence", []any{1}), section("amqp-sequence", []any{"b"}))
		}),
		"settled": toQueue(nil, func(l *rawLink) {
			l.transfer(settled, data("a"))
			l.publish(data("b"))
		}),
		"settled-on-unsettled-link": toQueue(with{"snd-settle-mode": 0}, func(l *rawLink) { l.transfer(settled, data("a")) }),
		"unsettled-on-settled-link": toQueue(settledLink, func(l *rawLink) { l.publish(data("a")) }),
		"receiver-settles-second":   toQueue(nil, func(l *rawLink) { l.transfer(with{"rcv-settle-mode": 1}, data("a")) }),
		"multi-frame": toQueue(nil, func(l *rawLink) {
			l.transfer(more, encoded(whole[:2]))
			l.proceed(with{"more": true, "delivery-id": 0}, whole[2:7])
			l.proceed(more, whole[7:])
			l.proceed(nil, nil)
		}),
		"multi-frame-interleaved": toQueue(nil, func(l *rawLink) {
			other := l.publisher("/queues/q")
			l.transfer(more, encoded(whole[:7]))
			other.publish(data("between"))
			l.proceed(nil, whole[7:])
		}),
		"multi-frame-other-delivery-id": toQueue(nil, func(l *rawLink) {
			l.transfer(more, encoded(whole[:7]))
			l.proceed(with{"delivery-id": 5}, whole[7:])
		}),
		"multi-frame-other-settled": toQueue(nil, func(l *rawLink) {
			l.transfer(with{"more": true, "settled": true}, encoded(whole[:7]))
			l.proceed(with{"settled": false}, whole[7:])
		}),
		"aborted": toQueue(nil, func(l *rawLink) {
			l.transfer(more, encoded(whole))
			l.proceed(with{"aborted": true}, nil)
			l.publish(data("next"))
		}),
		"too-large": toQueue(nil, func(l *rawLink) {
			// The last frame exceeds the limit, so nothing follows the broker's refusal.
			const chunk, size = 64 << 10, 16<<20 + 1
			message := encodeAll(data(strings.Repeat("x", size-8)))
			frames := l.frame(l.transferFrame(more), message[:chunk])
			for at := chunk; at < size; at += chunk {
				p := compose("transfer", with{"handle": l.handle, "more": at+chunk < size})
				frames = append(frames, l.frame(p, message[at:min(at+chunk, size)])...)
			}
			l.write("a message of 16 MiB and 1 byte", frames)
		}),
		"without-delivery-id":    toQueue(nil, func(l *rawLink) { l.transfer(with{"delivery-id": nil}, data("a")) }),
		"unknown-message-format": toQueue(nil, func(l *rawLink) { l.transfer(with{"message-format": 1}, data("a")) }),
		"transactional-transfer": toQueue(nil, func(l *rawLink) {
			l.transfer(with{"state": compose("transactional-state", with{"txn-id": []byte("t")})}, data("a"))
		}),
		"empty-payload":     payload(),
		"no-body":           payload(subject("s")),
		"truncated-message": payload(encoded("\x00\x53\x73\xc0\x20\x01")),
		"not-a-section":     payload("text"),
		"transfer-on-receiver": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.connect().consumer("/queues/q").publish(data("a"))
		},
		"sender-echo": toQueue(nil, func(l *rawLink) {
			l.granted = false
			l.credit(0, with{"echo": true})
		}),
		"credit-is-renewed": func(r *scenarioRun) {
			r.queue("q", "classic")
			l := r.connect().publisher("/queues/q")
			for id := range 600 { // more than the first grant and the first window of either broker
				l.put(l.frame(l.transferFrame(), whole))
				l.expect(fmt.Sprintf("disposition(role=true first=%d settled=true state=accepted)", id))
			}
			r.note("! 600 messages are accepted")
			r.management().call("DELETE", "/queues/q/messages", nil)
		},
		"unroutable": func(r *scenarioRun) {
			l := r.connect().publisher("/exchanges/amq.direct/nowhere")
			l.transfer(settled, data("a"))
			l.publish(data("b"))
		},
		"queue-full": func(r *scenarioRun) {
			r.queue("q", "classic", `"x-max-length":1`, `"x-overflow":"reject-publish"`)
			l := r.connect().publisher("/queues/q")
			l.publish(data("a"))
			l.publish(data("b"))
		},
		"exchange-deleted": func(r *scenarioRun) {
			r.api("PUT", "exchanges/VHOST/x", `{"type":"fanout"}`)
			s := r.connect()
			first, second := s.publisher("/exchanges/x"), s.publisher("/exchanges/x")
			r.api("DELETE", "exchanges/VHOST/x", "")
			first.publish(data("a"))
			second.transfer(settled, data("b"))
		},
		"anonymous": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.bind("amq.direct", "q", "k")
			l := r.connect().sender(nil)
			for _, to := range []string{"/queues/q", "/exchanges/amq.direct/k", "/exchanges/amq.direct", "/queues/missing"} {
				l.publish(addressedTo(to), data("a"))
			}
			l.consumer("/queues/q").drain(9)
		},
		"anonymous-bad-to": func(r *scenarioRun) {
			l := r.connect().publisher(nil)
			for _, to := range []any{nil, "/exchanges/missing", "/queue/q", "q", "/exchanges/amq.default/q"} {
				l.publish(addressedTo(to), data("a"))
			}
		},
		"anonymous-bad-to-settled": func(r *scenarioRun) {
			s := r.connect()
			for _, to := range []any{nil, "/exchanges/missing", "q"} {
				s.publisher(nil).transfer(settled, addressedTo(to), data("a"))
			}
		},
		"x-cc": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.bind("amq.direct", "q", "cc")
			s := r.connect()
			cc := func(v any) describedAs { return section("message-annotations", symbolMap{"x-cc": v}) }
			l := s.publisher("/exchanges/amq.direct/k")
			l.publish(cc([]any{"cc"}), data("a"))
			l.publish(cc("cc"), data("b"))
			s.publisher(nil).publish(cc([]any{1}), addressedTo("/queues/q"), data("c"))
			s.consumer("/queues/q").drain(9)
		},
	}
	for _, queueType := range []string{"classic", "quorum"} {
		all["target-deleted-"+queueType] = func(r *scenarioRun) {
			r.queue("q", queueType)
			l := r.connect().publisher("/queues/q")
			l.publish(data("a"))
			r.api("DELETE", "queues/VHOST/q", "")
			l.publish(data("b"))
		}
	}
	return all
}

// overloadScenarios has the one scenario that needs a broker to itself.
func overloadScenarios() scenarios {
	return scenarios{"transfer-without-credit": func(r *scenarioRun) {
		r.queue("q", "classic")
		l := r.connect().publisher("/queues/q")
		roundTrip := func() {
			_, p := l.attachFrame(roleSender, "/queues/missing")
			l.quietly(p, "attach", "detach")
		}
		r.broker.withholdCredit(r)
		for roundTrip(); l.deliveryCount < l.limit; roundTrip() {
			if l.deliveryCount > 2000 {
				r.t.Fatal("the broker keeps renewing the credit")
			}
			for l.deliveryCount < l.limit {
				l.put(l.frame(l.transferFrame(with{"settled": true}), encodeAll(data("a"))))
			}
		}
		l.write("one transfer more than the credit allows", l.frame(l.transferFrame(), encodeAll(data("a"))))
	}}
}

// consumeScenarios covers credit, deliveries and their settlement.
func consumeScenarios() scenarios {
	all := streamScenarios()
	for name, scenario := range queueScenarios {
		for _, queueType := range []string{"classic", "quorum"} {
			all[name+"-"+queueType] = func(r *scenarioRun) {
				r.queue("dead", "classic")
				r.queue("q", queueType, `"x-dead-letter-exchange":""`, `"x-dead-letter-routing-key":"dead"`)
				scenario(r, r.connect())
			}
		}
	}
	// filled runs f with a consumer of a classic queue that holds three messages.
	filled := func(f func(l *rawLink)) func(*scenarioRun) {
		return func(r *scenarioRun) {
			r.queue("q", "classic")
			r.fill("a", "b", "c")
			f(r.connect().consumer("/queues/q"))
		}
	}
	disposition := func(fields with) composite {
		return compose("disposition", with{"role": roleReceiver, "first": 0, "settled": true}, fields)
	}
	all["unsettled-disposition"] = filled(func(l *rawLink) {
		l.credit(2)
		l.send(disposition(with{"last": 1, "settled": false, "state": compose("accepted")}))
	})
	all["disposition-of-unknown-deliveries"] = filled(func(l *rawLink) {
		l.settle(0, 0, "released")
		l.credit(1)
		l.settle(7, 1000000, "released")
		l.drain(9)
	})
	all["disposition-without-outcome"] = filled(func(l *rawLink) {
		l.credit(1)
		l.send(disposition(nil))
		l.credit(1)
	})
	all["disposition-received"] = filled(func(l *rawLink) {
		l.credit(1)
		l.send(disposition(with{"settled": false, "state": compose("received", with{"section-number": 0, "section-offset": 0})}))
	})
	all["disposition-as-sender"] = filled(func(l *rawLink) {
		l.send(disposition(with{"role": roleSender, "state": compose("accepted")}))
	})
	all["disposition-across-links"] = filled(func(l *rawLink) {
		other := l.consumer("/queues/q")
		l.credit(1)
		other.credit(1)
		l.credit(1)
		l.settle(0, 1, "accepted")
		l.detach()
		other.credit(1)
		other.drain(9)
	})
	all["stale-delivery-count"] = filled(func(l *rawLink) {
		l.credit(1)
		l.credit(2, with{"delivery-count": 0})
		l.credit(1, with{"delivery-count": 0, "echo": true})
	})
	all["session-window"] = func(r *scenarioRun) {
		r.queue("q", "classic")
		r.fill("a", "b", "c")
		s := r.open().session(0)
		s.window = 1
		l := s.begin(0).consumer("/queues/q")
		l.credit(3)
		s.sender("/exchanges/amq.direct") // the response shows that no second transfer was sent
		s.send(s.flowFrame())
		s.sender("/exchanges/amq.direct")
		s.window = 5
		s.send(s.flowFrame())
	}
	all["multi-frame-delivery"] = func(r *scenarioRun) {
		r.queue("q", "classic")
		r.fill(strings.Repeat("x", 1100))
		s := r.open(with{"max-frame-size": 512}).session(0)
		s.window = 2
		s.begin(0).consumer("/queues/q").credit(1)
		s.sender("/exchanges/amq.direct")
		s.send(s.flowFrame())
	}
	all["delivery-too-large"] = func(r *scenarioRun) {
		r.queue("q", "classic")
		r.fill(strings.Repeat("x", 500))
		r.connect().consumer("/queues/q", with{"max-message-size": 200}).credit(1)
	}
	all["consumer-priority"] = func(r *scenarioRun) {
		r.queue("q", "classic")
		s := r.connect()
		s.consumer("/queues/q").credit(5, with{"echo": true})
		s.receiver("/queues/q", with{"properties": symbolMap{"rabbitmq:priority": int32(5)}}).credit(2, with{"echo": true})
		r.fill("a", "b", "c")
	}
	return all
}

// queueScenarios run against each queue type. The queue q dead-letters to the queue "dead".
var queueScenarios = map[string]func(r *scenarioRun, s *rawSession){
	"credit": func(r *scenarioRun, s *rawSession) {
		r.fill("a", "b", "c", "d")
		l := s.consumer("/queues/q")
		l.credit(0, with{"echo": true})
		l.credit(1)
		l.settle(0, 0, "accepted") // renews no credit
		l.credit(0, with{"echo": true})
		l.credit(2, with{"echo": true})
		l.credit(5, with{"echo": true})
		r.fill("e")
		l.credit(0, with{"echo": true})
		r.fill("f")
		l.credit(0, with{"echo": true})
	},
	"drain": func(r *scenarioRun, s *rawSession) {
		l := s.consumer("/queues/q")
		l.drain(5)
		r.fill("a", "b", "c")
		l.drain(2)
		l.drain(0)
		l.drain(5)
	},
	"settled-deliveries": func(r *scenarioRun, s *rawSession) {
		r.fill("a", "b")
		l := s.consumer("/queues/q", settledLink)
		l.credit(1)
		l.detach()
		s.consumer("/queues/q").drain(5)
	},
	"accepted": func(r *scenarioRun, s *rawSession) {
		r.fill("a", "b", "c", "d")
		l := s.consumer("/queues/q")
		l.credit(4)
		s.settle(1, 2, "accepted")
		s.settle(0, 0, "accepted")
		l.detach()
		next := s.consumer("/queues/q")
		next.credit(1)
		next.drain(5)
	},
	"released": func(r *scenarioRun, s *rawSession) {
		r.fill("a", "b")
		l := s.consumer("/queues/q")
		l.credit(2)
		s.settle(0, 1, "released")
		l.credit(2)
	},
	"rejected": func(r *scenarioRun, s *rawSession) {
		r.fill("a", "b")
		l := s.consumer("/queues/q")
		l.credit(2)
		s.settle(0, 1, "rejected", with{"error": clientError})
		s.consumer("/queues/dead").credit(2)
		l.drain(5)
	},
	"modified": func(r *scenarioRun, s *rawSession) {
		r.fill("a")
		l := s.consumer("/queues/q")
		l.credit(1)
		s.settle(0, 0, "modified")
		l.credit(1)
		s.settle(1, 1, "modified", with{"delivery-failed": true, "message-annotations": symbolMap{"x-opt-a": 1}})
		l.credit(1)
		s.settle(2, 2, "modified", with{"undeliverable-here": true, "message-annotations": symbolMap{"x-opt-b": "b"}})
		s.consumer("/queues/dead").credit(1)
	},
	"end-requeues": func(r *scenarioRun, s *rawSession) {
		r.fill("a")
		s.consumer("/queues/q").credit(1)
		s.send(compose("end"))
		s.begin(0).consumer("/queues/q").credit(1)
	},
	"source-deleted": func(r *scenarioRun, s *rawSession) {
		r.fill("a")
		l := s.consumer("/queues/q")
		l.credit(2)
		r.api("DELETE", "queues/VHOST/q", "")
		s.settle(0, 0, "accepted")
		l.detach()
	},
}

func streamScenarios() scenarios {
	filtered := func(filters symbolMap) with { return with{"address": "/queues/q", "filter": filters} }
	offset := func(v any) describedAs { return describedAs{symbol("rabbitmq:stream-offset-spec"), v} }
	// from grants exactly the credit for the expected messages, because a stream reads asynchronously.
	from := func(spec any, credit int) func(*scenarioRun) {
		return func(r *scenarioRun) {
			r.queue("q", "stream")
			r.fill("a", "b", "c")
			r.connect().receiver(filtered(symbolMap{"rabbitmq:stream-offset-spec": offset(spec)})).credit(credit)
			r.fill("d")
		}
	}
	return scenarios{
		"stream-first":     from(symbol("first"), 2),
		"stream-next":      from("next", 1),
		"stream-offset":    from(uint64(2), 2),
		"stream-timestamp": from(timestamp(1000), 1),
		"stream-interval":  from("1h", 1),
		"stream-bad-offset": func(r *scenarioRun) {
			r.queue("q", "stream")
			s := r.connect()
			s.receiver(filtered(symbolMap{"offset": offset(true), "unknown": describedAs{symbol("nonsense"), 1}}))
			s.receiver(filtered(symbolMap{"offset": offset("nonsense")}))
		},
		"stream-drain": func(r *scenarioRun) {
			r.queue("q", "stream")
			l := r.connect().consumer("/queues/q")
			l.drain(3)
			r.fill("a")
			l.credit(1)
			l.settle(0, 0, "released")
			l.drain(3)
		},
		"stream-settled": func(r *scenarioRun) {
			r.queue("q", "stream")
			r.fill("a")
			r.connect().receiver(filtered(symbolMap{"offset": offset("first")}), settledLink).credit(1)
		},
		"stream-filters": func(r *scenarioRun) {
			r.queue("q", "stream")
			message := func(s string, n int) []any {
				return []any{subject(s), section("application-properties", stringMap{"n": n}), data("x")}
			}
			r.fillWith(message("a", 1), message("b", 2), message("a", 3))
			s := r.connect()
			attach := func(name, descriptor string, v any) *rawLink {
				return s.receiver(filtered(symbolMap{"offset": offset("first"), name: describedAs{symbol(descriptor), v}}))
			}
			attach("f", "amqp:properties-filter", symbolMap{"subject": "b"}).credit(1)
			attach("f", "amqp:application-properties-filter", stringMap{"n": 3}).credit(1)
			attach("sql-filter", "amqp:sql-filter", "n > 1 AND p.subject = 'a'").credit(1)
			attach("sql-filter", "amqp:sql-filter", "n >")
			attach("f", "amqp:properties-filter", symbolMap{"nonsense": 1})
			attach("f", "rabbitmq:stream-filter", []any{"a"})
			attach("f", "rabbitmq:stream-match-unfiltered", true)
		},
		"filter-on-classic-queue": func(r *scenarioRun) {
			r.queue("q", "classic")
			s := r.connect()
			s.receiver(filtered(symbolMap{"offset": offset("first")}))
			s.receiver(filtered(symbolMap{"f": describedAs{symbol("amqp:properties-filter"), symbolMap{"subject": "b"}}}))
		},
	}
}
