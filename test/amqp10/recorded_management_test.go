package amqp10_test

import "fmt"

var managementLink = with{"name": "m", "snd-settle-mode": 1, "properties": symbolMap{"paired": true}}

// A managementPair is the two links to /management.
type managementPair struct {
	*rawLink
	responses *rawLink
}

// management attaches the pair on a new connection, without adding to the transcript.
func (r *scenarioRun) management() managementPair {
	s := r.connect()
	requests, p := s.attachFrame(roleSender, "/management", managementLink)
	s.quietly(p, "attach", "flow")
	responses, p := s.attachFrame(roleReceiver, "/management", managementLink)
	s.quietly(p, "attach")
	s.quietly(responses.creditFrame(100))
	return managementPair{requests, responses}
}

func (m managementPair) call(method, path string, body any) {
	properties := compose("properties", with{"message-id": fmt.Sprint(m.nextDelivery), "to": path, "subject": method,
		"reply-to": "$me"})
	value := encodeAll(section("amqp-value", body))
	m.write(method+" "+fmt.Sprintf("%+q", path)+messageNotation(value),
		m.frame(m.transferFrame(with{"settled": true}), append(encodeAll(properties), value...)))
}

// location returns the location of the first binding in the last response.
func (m managementPair) location() string {
	bindings := m.responses.body.Elements()
	for e := bindings.Next().Elements(); e.Len() > 0; {
		if key, value := e.Next(), e.Next(); string(key.Bytes()) == "location" {
			return string(value.Bytes())
		}
	}
	return "/no-location"
}

func binding(source, kind, destination, key string, arguments stringMap) stringMap {
	return stringMap{"source": source, "destination_" + kind: destination, "binding_key": key, "arguments": arguments}
}

// managementScenarios covers the link pair and every operation.
func managementScenarios() scenarios {
	calls := func(f func(m managementPair)) func(*scenarioRun) { return func(r *scenarioRun) { f(r.management()) } }
	call := func(method, path string, body any) func(*scenarioRun) {
		return calls(func(m managementPair) { m.call(method, path, body) })
	}
	arguments := func(a stringMap) stringMap { return stringMap{"arguments": a} }
	ofType := func(queueType string) stringMap { return arguments(stringMap{"x-queue-type": queueType}) }
	return scenarios{
		"pair": func(r *scenarioRun) {
			s := r.connect()
			m := managementPair{s.sender("/management", managementLink), s.receiver("/management", managementLink)}
			m.responses.credit(1, with{"echo": true})
			m.call("GET", "/queues/missing", nil)
			m.responses.drain(3)
			m.detach()
			m.responses.detach()
		},
		"pair-without-property": func(r *scenarioRun) {
			s := r.connect()
			s.sender("/management", settledLink)
			s.receiver("/management", settledLink)
		},
		"pair-with-two-senders": func(r *scenarioRun) {
			s := r.connect()
			s.sender("/management", managementLink)
			s.sender("/management", managementLink)
		},
		"pair-half-open": func(r *scenarioRun) {
			managementPair{rawLink: r.connect().publisher("/management", managementLink)}.call("GET", "/queues/q", nil)
		},
		"pair-without-credit": calls(func(m managementPair) {
			m.responses.credit(0)
			m.call("GET", "/queues/q", nil)
		}),
		"unknown-path":   call("GET", "/nonsense", nil),
		"unknown-method": call("PATCH", "/queues/q", nil),
		"request-without-properties": calls(func(m managementPair) {
			m.transfer(with{"settled": true}, section("amqp-value", nil))
		}),

		"declare-queue": calls(func(m managementPair) {
			m.call("GET", "/queues/q", nil)
			m.call("PUT", "/queues/q", stringMap{})
			m.call("PUT", "/queues/q", stringMap{"durable": true})
			m.call("GET", "/queues/q", nil)
			m.call("PUT", "/queues/a%2Fb%20%C3%A4", stringMap{"auto_delete": true, "arguments": stringMap{
				"x-max-length": 5, "x-message-ttl": uint32(1000), "x-overflow": symbol("reject-publish"), "x-single-active-consumer": true}})
			m.call("PUT", "/queues/exclusive", stringMap{"exclusive": true, "durable": false})
			m.call("PUT", "/queues/quorum", ofType("quorum"))
			m.call("PUT", "/queues/stream", ofType("stream"))
		}),
		"declare-queue-inequivalent": calls(func(m managementPair) {
			m.call("PUT", "/queues/q", stringMap{})
			m.call("PUT", "/queues/q", stringMap{"auto_delete": true})
			m.call("PUT", "/queues/q", arguments(stringMap{"x-max-length": 5}))
			m.call("PUT", "/queues/q", ofType("quorum"))
			m.call("PUT", "/queues/q", stringMap{"exclusive": true})
		}),
		"declare-queue-bad-name": calls(func(m managementPair) {
			for _, name := range []string{"", "amq.q", "a%0Ab"} {
				m.call("PUT", "/queues/"+name, stringMap{})
			}
		}),
		"declare-queue-bad-body": calls(func(m managementPair) {
			m.call("PUT", "/queues/q", stringMap{"nonsense": true})
			m.call("PUT", "/queues/q", stringMap{"durable": "yes"})
			m.call("PUT", "/queues/q", arguments(stringMap{"x-max-length": -1}))
			m.call("PUT", "/queues/q", arguments(stringMap{"x-dead-letter-exchange": 1}))
			m.call("PUT", "/queues/q", stringMap{"exclusive": true, "arguments": stringMap{"x-queue-type": "quorum"}})
			m.call("PUT", "/queues/q", arguments(stringMap{"x-queue-type": "stream", "x-message-ttl": 1}))
		}),
		"declare-queue-unknown-type": call("PUT", "/queues/q", ofType("nonsense")),
		"declare-queue-without-body": call("PUT", "/queues/q", nil),
		"declare-queue-over-limit": func(r *scenarioRun) {
			r.api("PUT", "vhost-limits/VHOST/max-queues", `{"value":0}`)
			call("PUT", "/queues/q", stringMap{})(r)
			r.connect().receiver(temporaryQueue)
		},
		"queue-of-other-connection": func(r *scenarioRun) {
			r.management().call("PUT", "/queues/q", stringMap{"exclusive": true})
			m := r.management()
			m.call("GET", "/queues/q", nil)
			m.call("PUT", "/queues/q", stringMap{"exclusive": true})
			m.call("DELETE", "/queues/q/messages", nil)
			m.call("DELETE", "/queues/q", nil)
			m.call("POST", "/bindings", binding("amq.direct", "queue", "q", "k", nil))
		},
		"purge-and-delete-queue": func(r *scenarioRun) {
			r.queue("q", "classic")
			r.queue("stream", "stream")
			r.fill("a", "b", "c")
			l := r.connect().consumer("/queues/q")
			l.credit(1)
			m := r.management()
			m.call("GET", "/queues/q", nil)
			m.call("DELETE", "/queues/q/messages", nil)
			l.settle(0, 0, "accepted")
			l.detach()
			r.fill("d")
			m.call("DELETE", "/queues/q", nil)
			m.call("DELETE", "/queues/q", nil)
			m.call("DELETE", "/queues/q/messages", nil)
			m.call("DELETE", "/queues/stream/messages", nil)
			m.call("DELETE", "/queues/a%0Db", nil)
		},

		"exchanges": calls(func(m managementPair) {
			m.call("PUT", "/exchanges/x", stringMap{})
			m.call("PUT", "/exchanges/x", stringMap{"type": "direct", "durable": true})
			m.call("PUT", "/exchanges/x", stringMap{"type": "topic"})
			m.call("PUT", "/exchanges/x", stringMap{"internal": true})
			m.call("PUT", "/exchanges/x", arguments(stringMap{"alternate-exchange": "y"}))
			m.call("DELETE", "/exchanges/x", nil)
			m.call("DELETE", "/exchanges/x", nil)
			m.call("PUT", "/exchanges/x", stringMap{"type": "topic", "auto_delete": true, "durable": false})
		}),
		"exchange-errors": calls(func(m managementPair) {
			m.call("PUT", "/exchanges/x", stringMap{"type": "nonsense"})
			m.call("PUT", "/exchanges/x", stringMap{"nonsense": true})
			for _, name := range []string{"", "amq.x", "amq.direct", "a%0Ab"} {
				m.call("PUT", "/exchanges/"+name, stringMap{})
				m.call("DELETE", "/exchanges/"+name, nil)
			}
		}),

		"queue-bindings": func(r *scenarioRun) {
			r.queue("q", "classic")
			m := r.management()
			const list = "/bindings?src=amq.direct&dstq=q&key=a%2Fb%20c"
			m.call("GET", list, nil)
			m.call("POST", "/bindings", binding("amq.direct", "queue", "q", "a/b c", nil))
			m.call("POST", "/bindings", binding("amq.direct", "queue", "q", "other", nil))
			m.call("GET", list, nil)
			location := m.location()
			m.call("DELETE", location, nil)
			m.call("DELETE", location, nil)
			m.call("GET", list, nil)
		},
		"exchange-bindings-with-arguments": calls(func(m managementPair) {
			const list = "/bindings?src=amq.headers&dste=amq.fanout&key="
			m.call("POST", "/bindings", binding("amq.headers", "exchange", "amq.fanout", "", stringMap{"x-match": "any", "n": 1}))
			m.call("DELETE", "/bindings/src=amq.headers;dste=amq.fanout;key=;args=", nil)
			m.call("GET", list, nil)
			m.call("DELETE", m.location(), nil)
			m.call("GET", list, nil)
		}),
		"binding-errors": func(r *scenarioRun) {
			r.queue("q", "classic")
			m := r.management()
			m.call("POST", "/bindings", binding("missing", "queue", "q", "k", nil))
			m.call("POST", "/bindings", binding("amq.direct", "queue", "missing", "k", nil))
			m.call("POST", "/bindings", binding("", "queue", "q", "k", nil))
			m.call("POST", "/bindings", binding("amq.direct", "exchange", "", "k", nil))
			m.call("POST", "/bindings", binding("amq.headers", "queue", "q", "", stringMap{"x-match": "some"}))
			m.call("POST", "/bindings", stringMap{"nonsense": 1})
			m.call("DELETE", "/bindings/nonsense", nil)
			m.call("DELETE", "/bindings/src=missing;dstq=missing;key=;args=", nil)
			m.call("GET", "/bindings?src=missing&dstq=missing&key=", nil)
		},
		"binding-without-destination":  call("POST", "/bindings", stringMap{"source": "amq.direct"}),
		"bindings-without-destination": call("GET", "/bindings?src=amq.direct&key=k", nil),

		"token-for-password-user": call("PUT", "/auth/tokens", []byte("secret")),
		"token-of-wrong-type":     call("PUT", "/auth/tokens", "text"),
	}
}
