package combination

import (
	"context"
	"maps"
	"time"
)

const deadLimit = 3 // the length limit of a full dead-letter queue

func (r *run) declareQueue(name string, arguments object) {
	r.define("PUT", "queues/%2F/"+name, object{"durable": true, "arguments": arguments})
}

func (r *run) declareExchange(name, kind string, arguments object) {
	r.define("PUT", "exchanges/%2F/"+name, object{"type": kind, "durable": true, "arguments": arguments})
}

func (r *run) bind(exchange, queue, key string) {
	r.define("POST", "bindings/%2F/e/"+exchange+"/q/"+queue, object{"routing_key": key})
}

func policyFor(name, applyTo string, definition object) object {
	return object{"pattern": "^" + name + "$", "apply-to": applyTo, "definition": definition}
}

func (r *run) setPolicies() {
	set := func(path, name, applyTo string, definition object) {
		if len(definition) > 0 {
			r.define("PUT", path, policyFor(name, applyTo, definition))
		}
	}
	_, policy, operatorPolicy := r.divideSettings()
	set("policies/%2F/work", r.queue, "queues", policy)
	set("operator-policies/%2F/work", r.queue, "queues", operatorPolicy)
	set("policies/%2F/front", frontExchange, "exchanges", r.exchangePolicy)
}

// declareWorkQueue declares the work queue and the route to it.
func (r *run) declareWorkQueue() {
	arguments, policy, operatorPolicy := r.divideSettings()
	switch {
	case r.has("consume-qos2"): // its session has subscribed
	case r.has("consume-mqtt"):
		ctx, drop := context.WithCancel(r.t.Context())
		r.await("setup", func() error { return subscribeMQTT(ctx, r) })
		drop()
	default:
		r.declareQueue(r.queue, arguments)
	}
	// A policy with a key for another queue type would silently not apply.
	if len(policy) > 0 {
		r.awaitText("queues/%2F/"+r.queue, `"policy":"work"`, 1)
	}
	if len(operatorPolicy) > 0 {
		r.awaitText("queues/%2F/"+r.queue, `"operator_policy":"work"`, 1)
	}
	r.perform(r.connect)
	switch {
	case !r.has("publish-mqtt") || r.exchange == mqttExchange:
	case r.exchange == "":
		r.bind(mqttExchange, r.key, r.key)
	default:
		r.define("POST", "bindings/%2F/e/"+mqttExchange+"/e/"+r.exchange, object{"routing_key": r.key})
	}
	time.Sleep(time.Second) // the other nodes learn the definitions
}

// mqttSession makes the queue of a persistent session the work queue.
func mqttSession(p *plan) {
	consuming(consumeMQTT, "rabbitmq_mqtt")(p)
	p.queue, p.exchange = "mqtt-subscription-"+mqttWorker+"qos1", mqttExchange
	if p.has("quorum") {
		configured("mqtt.durable_queue_type = quorum")(p)
	}
}

func keepHistory(p *plan) {
	if p.has("policy") { // these keys have no argument
		p.settings["key-by"] = "header:" + idHeader
		if p.has("replay") || p.has("task-events") || pick(p, true, false) {
			p.settings["task-events"] = eventExchange
		} else {
			p.settings["history-bodies"] = "failed"
		}
	}
	arguments := object{"x-queue-type": "stream"}
	if p.has("small-disk") {
		arguments["x-max-length-bytes"], arguments["x-stream-max-segment-size-bytes"] = 400_000, 200_000
	} else if !p.has("deletes") { // which also deletes the pending copies
		p.verify = append(p.verify, verifyHistory)
	}
	p.prepare = append(p.prepare, func(r *run) { r.declareQueue(historyStream, arguments) })
}

// mayHaveOneCopy reports whether the work queue is a classic queue without replicas, at least for a while.
func (p *plan) mayHaveOneCopy() bool {
	return p.has("classic") && (p.has("standalone") || p.has("single-copy") || p.has("gain-replicas"))
}

// gainReplicas ends the policy that keeps the work queue unreplicated, so that it awaits its default replicas.
func gainReplicas(p *plan) {
	release := func(r *run, n *node) error {
		r.gainsReplicas = true
		if _, policy, _ := r.divideSettings(); len(policy) > 0 {
			return r.request(n, "PUT", "policies/%2F/work", policyFor(r.queue, "queues", policy))
		}
		if err := r.request(n, "DELETE", "policies/%2F/work", nil); !isNotFound(err) {
			return err
		}
		return nil
	}
	p.addCommand(p.anyRound(), func(r *run, n *node) error {
		r.begin(interference)
		return release(r, n)
	})
	p.repair = append(p.repair, func(r *run) {
		r.await("command", func() error { return release(r, r.nodes[0]) })
		r.awaitText("queues/%2F/"+r.queue, `"replicas_online":3`, 1)
	})
}

// asSafeAsWorkQueue returns the arguments of a queue with at least the fault tolerance of the work queue.
func (p *plan) asSafeAsWorkQueue() object {
	if p.has("classic") && !p.has("mirrored") {
		return object{}
	}
	return object{"x-queue-type": "quorum", "x-delivery-limit": 1_000_000}
}

// routeDeadLetters binds by the key with which messages were published, so forwarding must not lose that key.
func routeDeadLetters(p *plan) {
	arguments := p.asSafeAsWorkQueue()
	bind := func(r *run) {
		key := r.key
		if r.has("dead-letter-key") {
			key = deadQueue
		}
		r.bind(deadQueue, deadQueue, key)
	}
	p.prepare = append(p.prepare, func(r *run) {
		r.declareExchange(deadQueue, "direct", object{})
		r.declareQueue(deadQueue, arguments)
	})
	switch {
	case p.has("dead-full"), p.has("dead-full-dlx"):
		arguments["x-max-length"], arguments["x-overflow"] = deadLimit, "reject-publish"
		if p.has("dead-full-dlx") { // its own dead letters match no binding, so it parks a spilled message
			arguments = object{"x-queue-type": "classic", "x-max-length": deadLimit,
				"x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "amq.match"}
		}
		p.prepare = append(p.prepare, bind, func(r *run) { r.begin(deadRefusal) })
	case p.has("dead-unbound"):
		var end func()
		p.prepare = append(p.prepare, func(r *run) { end = r.begin(deadRefusal) })
		p.repair = append(p.repair, bind, func(*run) { end() })
	case p.has("dead-cycle"):
		arguments["x-message-ttl"] = 2000
		arguments["x-dead-letter-exchange"], arguments["x-dead-letter-routing-key"] = "", workQueue
		if p.has("keep-route") { // the way back replaces the key
			p.prepare = append(p.prepare, func(r *run) { r.bind(deadQueue, deadQueue, workQueue) })
		}
		fallthrough
	default:
		p.prepare = append(p.prepare, bind)
	}
}

// throughExchange makes publishers send to frontExchange.
func throughExchange(p *plan, kind, bindingKey string, arguments object) {
	p.exchange = frontExchange
	p.connect = append(p.connect, func(r *run) {
		r.declareExchange(frontExchange, kind, arguments)
		r.bind(frontExchange, workQueue, bindingKey)
	})
}

func plainExchange(p *plan) {
	kind := pick(p, "direct", "fanout", "topic", "headers", "x-consistent-hash", "x-modulus-hash", "x-random")
	key := workQueue
	if kind == "x-consistent-hash" {
		key = "1" // a weight
	}
	throughExchange(p, kind, key, object{})
}

func alternateExchange(p *plan) {
	throughExchange(p, "direct", "another key", object{})
	p.exchangePolicy["alternate-exchange"] = "amq.fanout"
	p.connect = append(p.connect, func(r *run) { r.bind("amq.fanout", workQueue, "") })
}

func delayedExchange(p *plan) {
	if pick(p, true, false) {
		throughExchange(p, "x-delayed-message", workQueue, object{"x-delayed-type": "direct"})
	} else {
		throughExchange(p, "direct", workQueue, object{})
		p.exchangePolicy["delayed"] = true
	}
	some(2, func(p *plan, m *message) { m.delay = seconds(p, 2, 2, 15) })(p)
}

func dedupExchange(p *plan) {
	throughExchange(p, "x-message-deduplication", "",
		object{"x-cache-size": 1000, "x-cache-persistence": pick(p, "memory", "disk")})
	some(1, assignKey)(p)
}

// throughRelay makes publishers send to the source of relayInTransactions.
func throughRelay(p *plan) {
	p.exchange = "amq.direct"
	p.connect = append(p.connect, func(r *run) {
		r.declareQueue(sourceQueue, r.asSafeAsWorkQueue())
		r.bind(r.exchange, sourceQueue, r.key)
	})
}

// throughLink makes publishers send to the source of a link. The link's other broker is the cluster itself, so
// each fault strikes both ends.
func throughLink(p *plan, component, status string, value func(*run) object) {
	p.exchange = "amq.direct"
	p.plugins = append(p.plugins, "rabbitmq_shovel", "rabbitmq_federation", "rabbitmq_amqp1_0")
	p.connect = append(p.connect, func(r *run) {
		if r.has("source") {
			arguments := object{"x-queue-type": "quorum", "x-delivery-limit": 1_000_000}
			if r.has("source-limits") {
				arguments["x-delivery-limit"], arguments["x-consumer-timeout"] = sourceLimit, 1000
			}
			if r.has("shovel-delayed") {
				arguments["x-schedule-header"] = dueHeader
			}
			r.declareQueue(sourceQueue, arguments)
			r.bind(r.exchange, sourceQueue, r.key)
		}
		r.link = func(n *node) error {
			return r.request(n, "PUT", "parameters/"+component+"/%2F/link", object{"value": value(r)})
		}
		r.await("setup", func() error { return r.link(r.nodes[0]) })
		r.awaitText(status, `"running"`, 1)
	})
}

func shovel(ends func(urls []string) object) func(*plan) {
	return func(p *plan) {
		throughLink(p, "shovel", "shovels", func(r *run) object { return r.withShovelKeys(ends(r.urls())) })
	}
}

func (p *plan) withShovelKeys(ends object) object {
	if maps.Copy(ends, p.shovelKeys); ends["dest-exchange"] != nil {
		delete(ends, "dest-queue")
	}
	return ends
}

// shovelToUnboundExchange makes the shovel publish to an exchange that gets its binding only after some rounds.
func shovelToUnboundExchange(p *plan) {
	p.shovelKeys["dest-exchange"] = frontExchange
	var end func()
	p.prepare = append(p.prepare, func(r *run) {
		r.declareExchange(frontExchange, "fanout", object{})
		end = r.begin(unbound)
	})
	afterRound(func(r *run) {
		r.bind(frontExchange, workQueue, "")
		end()
	})(p)
}

// keepRoute publishes with another key than the work queue's name, which a shovel would otherwise substitute.
func keepRoute(p *plan) {
	p.key, p.shovelKeys["dest-keep-route"] = "task", true
	if p.has("exchange-shovel") {
		p.shovelKeys["src-exchange-key"] = p.key
	}
}

// shovelDelayed adds a second shovel, for the messages that are scheduled in the source.
func shovelDelayed(p *plan) {
	p.connect = append(p.connect, func(r *run) {
		value := r.withShovelKeys(localEnds(nil))
		value["src-messages"], value["dest-schedule-header"] = "delayed", dueHeader
		if r.has("remote-shovel") {
			value["dest-uri"] = r.urls()
		}
		r.define("PUT", "parameters/shovel/%2F/delayed", object{"value": value})
		r.awaitText("shovels", `"running"`, 2)
	})
}

func localEnds([]string) object { return remoteEnds([]string{"amqp://"}) }

func remoteEnds(urls []string) object {
	return object{"src-uri": urls, "src-queue": sourceQueue, "dest-uri": urls, "dest-queue": workQueue}
}

func amqp10Ends(urls []string) object {
	return object{"src-protocol": "amqp10", "src-uri": urls, "src-address": "/queues/" + sourceQueue,
		"dest-protocol": "amqp10", "dest-uri": urls, "dest-address": "/queues/" + workQueue}
}

func exchangeEnds(urls []string) object {
	return object{"src-uri": urls, "src-exchange": "amq.direct", "src-exchange-key": workQueue,
		"dest-uri": "amqp://", "dest-queue": workQueue}
}

func federate(p *plan, policy, upstream object) {
	selector := pick(p, [2]string{"federation-upstream", "link"}, [2]string{"federation-upstream-set", "all"},
		[2]string{"federation-upstream-pattern", "^link$"})
	policy[selector[0]] = selector[1]
	throughLink(p, "federation-upstream", "federation-links", func(r *run) object {
		upstream["uri"] = r.urls()
		return upstream
	})
}

func federateQueue(p *plan) { federate(p, p.settings, object{"queue": sourceQueue}) }

func federateExchange(p *plan) {
	throughExchange(p, "direct", workQueue, object{})
	federate(p, p.exchangePolicy, object{"exchange": "amq.direct", "queue-type": "quorum"})
}
