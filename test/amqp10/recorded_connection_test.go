package amqp10_test

import (
	"bytes"
	"time"
)

// connectionScenarios covers protocol headers, SASL, open, close and sessions.
func connectionScenarios() scenarios {
	header := func(h string) func(*scenarioRun) { return func(r *scenarioRun) { r.dial().header(h) } }
	sasl := func(mechanism string, response any) func(*scenarioRun) {
		return func(r *scenarioRun) {
			r.greet().send(compose("sasl-init", with{"mechanism": symbol(mechanism), "initial-response": response}))
		}
	}
	open := func(fields with) func(*scenarioRun) {
		return func(r *scenarioRun) {
			s := r.login()
			s.send(s.openFrame(fields))
		}
	}
	return scenarios{
		"header-without-sasl":    header(amqpHeader),
		"header-tls":             header("AMQP\x02\x01\x00\x00"),
		"header-unknown-version": header("AMQP\x03\x01\x01\x00"),
		"header-sasl-twice": func(r *scenarioRun) {
			s := r.greet()
			s.quietly(saslPlain(r.vhost, "secret"), "sasl-outcome")
			s.header(saslHeader)
		},
		"handshake": func(r *scenarioRun) {
			s := r.dial()
			s.header(saslHeader)
			s.send(saslPlain(r.vhost, "secret"))
			s.header(amqpHeader)
			s.send(s.openFrame())
			s.begin(0)
			s.send(compose("end"))
			s.send(compose("close"))
		},
		"handshake-pipelined": func(r *scenarioRun) {
			s := r.dial()
			s.write("everything up to begin in one write", bytes.Join([][]byte{[]byte(saslHeader),
				s.frame(saslPlain(r.vhost, "secret"), nil), []byte(amqpHeader), s.frame(s.openFrame(), nil),
				s.frame(s.beginFrame(), nil)}, nil))
		},
		"sasl-unknown-mechanism":    sasl("NONSENSE", nil),
		"sasl-external-without-tls": sasl("EXTERNAL", []byte{}),
		"sasl-wrong-password":       sasl("PLAIN", []byte("\x00guest\x00wrong")),
		"sasl-unknown-user":         sasl("PLAIN", []byte("\x00nobody\x00secret")),
		"sasl-malformed-plain":      sasl("PLAIN", []byte("guest")),
		"sasl-anonymous": func(r *scenarioRun) {
			s := r.greet()
			s.send(compose("sasl-init", with{"mechanism": symbol("ANONYMOUS")}))
			s.header(amqpHeader)
			s.send(s.openFrame(with{"hostname": "localhost"}))
			s.begin(0).receiver("/queues/missing")
		},
		"sasl-response-first": func(r *scenarioRun) {
			r.greet().send(compose("sasl-response", with{"response": []byte("x")}))
		},
		"sasl-skipped": func(r *scenarioRun) {
			s := r.greet()
			s.send(s.openFrame())
		},

		"open-unknown-vhost":        open(with{"hostname": "vhost:missing"}),
		"open-forbidden-vhost":      open(with{"hostname": nil}),
		"open-small-frame-size":     open(with{"max-frame-size": 511}),
		"open-short-idle-time-out":  open(with{"idle-time-out": 999}),
		"open-without-container-id": open(with{"container-id": nil}),
		"open-with-limits":          open(with{"max-frame-size": 512, "channel-max": 3, "idle-time-out": 0}),
		"open-vhost-connection-limit": func(r *scenarioRun) {
			r.api("PUT", "vhost-limits/VHOST/max-connections", `{"value":0}`)
			open(nil)(r)
		},
		"open-twice": func(r *scenarioRun) {
			s := r.open()
			s.send(s.openFrame())
		},
		"begin-before-open": func(r *scenarioRun) { r.login().begin(0) },
		"heartbeats": func(r *scenarioRun) {
			s := r.open(with{"idle-time-out": 1000})
			s.write("an empty frame", frameBytes(0, 0, nil))
			select {
			case <-s.heartbeats:
				r.note("! the broker sends an empty frame")
			case <-time.After(*replayWait):
			}
			s.begin(0)
		},
		"close-with-error": func(r *scenarioRun) {
			r.connect().send(compose("close", with{"error": clientError}))
		},
		"user-deleted": func(r *scenarioRun) {
			r.connect()
			r.api("DELETE", "users/VHOST", "")
		},

		"sessions": func(r *scenarioRun) {
			c := r.open()
			s := c.begin(5, with{"handle-max": 7})
			c.begin(63)
			s.send(compose("end", with{"error": clientError}))
			c.begin(5)
		},
		"session-max-per-connection": func(r *scenarioRun) { r.open().begin(64) },
		"session-above-channel-max":  func(r *scenarioRun) { r.open(with{"channel-max": 1}).begin(2) },
		"session-begun-twice":        func(r *scenarioRun) { r.connect().begin(0) },
		"session-not-begun": func(r *scenarioRun) {
			s := r.open()
			s.sender("/exchanges/amq.direct")
			s.send(compose("end"))
			s.begin(0)
		},
		"session-error-spares-others": func(r *scenarioRun) {
			s := r.connect()
			other := s.begin(1)
			s.link(9).credit(1)
			s.sender("/exchanges/amq.direct")
			s.send(compose("end"))
			other.sender("/exchanges/amq.direct")
			s.begin(0)
		},
		"session-echo": func(r *scenarioRun) {
			s := r.connect()
			s.echoes++
			s.send(s.flowFrame(with{"echo": true}))
		},
		"session-flow-ahead": func(r *scenarioRun) {
			s := r.connect()
			s.send(s.flowFrame(with{"next-incoming-id": 5}))
		},
		"link-max-per-session": func(r *scenarioRun) {
			s := r.connect()
			s.sender("/exchanges/amq.direct", with{"handle": 255})
			s.sender("/exchanges/amq.direct", with{"handle": 256})
		},
		"link-above-handle-max": func(r *scenarioRun) {
			r.open().begin(0, with{"handle-max": 1}).sender("/exchanges/amq.direct", with{"handle": 2})
		},
		"link-handle-in-use": func(r *scenarioRun) {
			s := r.connect()
			s.publisher("/exchanges/amq.direct")
			s.sender("/exchanges/amq.fanout", with{"handle": 0})
		},
		"transfer-on-unattached-handle": func(r *scenarioRun) { r.connect().link(3).publish(data("a")) },
		"detach": func(r *scenarioRun) {
			s := r.connect()
			s.link(3).detach()
			s.publisher("/exchanges/amq.direct").detach()
			s.sender("/exchanges/amq.direct", with{"handle": 0})
			s.send(compose("detach", with{"handle": 0}))
			s.publisher("/exchanges/amq.direct")
			s.send(compose("detach", with{"handle": 1, "closed": true, "error": clientError}))
		},
	}
}

var clientError = compose("error", with{"condition": symbol("amqp:internal-error"), "description": "client failed"})

// malformedScenarios covers frames that violate the framing or the type system.
func malformedScenarios() scenarios {
	raw := func(b string) func(*scenarioRun) {
		return func(r *scenarioRun) { r.connect().write(binaryNotation([]byte(b)), []byte(b)) }
	}
	body := func(b string) func(*scenarioRun) { return raw(string(frameBytes(0, 0, []byte(b)))) }
	performative := func(name string, fields with) func(*scenarioRun) {
		return func(r *scenarioRun) { r.connect().send(compose(name, fields)) }
	}
	return scenarios{
		"frame-too-large":          raw("\x00\x10\x00\x00\x02\x00\x00\x00"),
		"frame-too-short":          raw("\x00\x00\x00\x04\x02\x00\x00\x00"),
		"data-offset-too-small":    raw("\x00\x00\x00\x0c\x01\x00\x00\x00\x00\x53\x17\x45"),
		"data-offset-beyond-frame": raw("\x00\x00\x00\x0c\x09\x00\x00\x00\x00\x53\x17\x45"),
		"unknown-frame-type":       raw("\x00\x00\x00\x0c\x02\x07\x00\x00\x00\x53\x17\x45"),
		"sasl-frame-after-open":    raw("\x00\x00\x00\x0c\x02\x01\x00\x00\x00\x53\x41\x45"),
		"extended-header":          raw("\x00\x00\x00\x10\x03\x00\x00\x00\x01\x02\x03\x04\x00\x53\x17\x45"),
		"symbolic-descriptor":      body("\x00\xa3\x0damqp:end:list\x45"),
		"unknown-performative":     body("\x00\x53\x60\x45"),
		"body-not-described":       body("\xa1\x02hi"),
		"unknown-format-code":      body("\x00\x53\x17\xff"),
		"truncated-list":           body("\x00\x53\x17\xc0\x20\x01\x40"),
		"huge-list-count":          body("\x00\x53\x17\xd0\x00\x00\x00\x05\xff\xff\xff\xff\x40"),
		"field-of-wrong-type":      performative("detach", with{"handle": "zero"}),
		"attach-without-name":      performative("attach", with{"handle": 0, "role": roleReceiver}),
		"flow-without-windows":     performative("flow", nil),
		"sasl-frame-too-large": func(r *scenarioRun) {
			r.greet().write("the header of a frame of 1 MiB", []byte("\x00\x10\x00\x00\x02\x01\x00\x00"))
		},
	}
}
