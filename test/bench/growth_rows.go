package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leveretmq/leveret/internal/testkit/streamtest"
)

func dimensions() []dimension {
	return []dimension{
		{"quorum", "quorum queues in a fanout", 300, fanoutSteps("quorum")},
		{"classic", "remote classic queues in a fanout", 500, fanoutSteps("classic")},
		{"streams", "streams in a fanout", 100, fanoutSteps("stream")},
		{"bindings", "bindings of each exchange type", 100, bindingSteps()},
		{"exchanges", "exchanges in a fanout", 500, exchangeSteps()},
		{"consumers", "consumers of a queue, 10 per channel", 500, consumerSteps(10, false)},
		{"channel", "consumers of a queue on one channel", 200, consumerSteps(math.MaxInt, false)},
		{"single-active", "single active consumers of a queue", 500, consumerSteps(10, true)},
		{"mqtt-sessions", "MQTT sessions", 300, mqttSteps(math.MaxInt)},
		{"mqtt-filters", "subscriptions of an MQTT session", 1000, mqttSteps(1)},
		{"subscriptions", "subscriptions to a stream", 500, subscriptionSteps()},
		{"partitions", "Kafka partitions", 100, partitionSteps()},
		{"shovels", "shovels", 50, shovelSteps()},
		{"federation", "federated exchanges", 50, federationSteps()},
		{"federated-queues", "federated queues", 50, federatedQueueSteps()},
		{"users", "users", 200, userSteps()},
		{"policies", "policies with a queue each", 200, policySteps()},
		{"schedules", "schedules", 1000, scheduleSteps()},
		{"failures", "unresolved failures", 2000, failureSteps()},
	}
}

func ofQueueType(kind string) amqp.Table { return amqp.Table{"x-queue-type": kind} }

func fanoutSteps(kind string) []growthStep {
	bind := func(ch *amqp.Channel, name string) error { return ch.QueueBind(name, "", "amq.fanout", false, nil) }
	flow := inOrder(publishOne("amq.fanout", ""), awaitDeliveries)
	steps := []growthStep{
		{"create", inOrder(declareQueues(ofQueueType(kind)), forEachObject(bind))},
		{"consume", startConsumers("", math.MaxInt, nil)},
		{"publish", fiveTimes(flow)},
		listing("queues", "overview"),
	}
	if kind != "classic" {
		steps = append(steps, growthStep{"failover", inOrder(killFirstNode, flow)})
	}
	return append(steps, growthStep{"delete", forEachObject(deleteQueue)})
}

func deleteQueue(ch *amqp.Channel, name string) error {
	_, err := ch.QueueDelete(name, false, false, false)
	return err
}

// bindingSteps has a step for each exchange type, which binds all queues, routes 25 messages, lists and unbinds.
func bindingSteps() []growthStep {
	steps := []growthStep{{"", declareQueues(amqp.Table{"x-max-length": 1})}}
	for _, x := range []struct {
		kind, key string
		args      amqp.Table
	}{
		{"direct", "NAME", nil}, {"fanout", "", nil}, {"topic", "#.NAME.#", nil}, {"headers", "", nil},
		{"x-consistent-hash", "1", nil}, {"x-modulus-hash", "", nil}, {"x-random", "", nil},
		{"x-local-random", "", nil}, {"x-recent-history", "", nil},
		{"x-message-deduplication", "", amqp.Table{"x-cache-size": 100}},
		{"x-delayed-message", "NAME", amqp.Table{"x-delayed-type": "direct"}},
	} {
		key := func(name string) string { return strings.ReplaceAll(x.key, "NAME", name) }
		steps = append(steps, growthStep{x.kind, inOrder(
			func(t *trial) error {
				return t.channels[0].ExchangeDeclare(x.kind, x.kind, true, false, false, false, x.args)
			},
			forEachObject(func(ch *amqp.Channel, name string) error {
				return ch.QueueBind(name, key(name), x.kind, false, amqp.Table{"k": name})
			}),
			fiveTimes(fiveTimes(publishOne(x.kind, "o0"))), listing("bindings").run,
			forEachObject(func(ch *amqp.Channel, name string) error {
				return ch.QueueUnbind(name, key(name), x.kind, amqp.Table{"k": name})
			}))})
	}
	return steps
}

func declareFanout(ch *amqp.Channel, name string) error {
	return ch.ExchangeDeclare(name, "fanout", true, false, false, false, nil)
}

func deleteExchange(ch *amqp.Channel, name string) error {
	return ch.ExchangeDelete(name, false, false)
}

func exchangeSteps() []growthStep {
	bind := func(ch *amqp.Channel, name string) error { return ch.ExchangeBind(name, "", "amq.fanout", false, nil) }
	return []growthStep{
		{"create", inOrder(forEachObject(declareFanout), forEachObject(bind))},
		{"publish", fiveTimes(fiveTimes(publishOne("amq.fanout", "")))},
		listing("exchanges", "definitions"),
		{"delete", forEachObject(deleteExchange)},
	}
}

func consumerSteps(perChannel int, singleActive bool) []growthStep {
	publish := func(ch *amqp.Channel, _ string) error { return publishConfirmed(ch, "", "o0") }
	flow := inOrder(forEachObject(publish), awaitDeliveries)
	args := amqp.Table{"x-queue-type": "quorum", "x-single-active-consumer": singleActive}
	return []growthStep{
		{"", withOneObject(declareQueues(args))},
		{"create", startConsumers("o0", perChannel, nil)},
		{"deliver", flow},
		listing("consumers", "channels", "queues/%2F/o0"),
		{"failover", inOrder(killFirstNode, flow)},
		{"cancel", cancelConsumers},
	}
}

// mqttSteps spreads the subscriptions over at most maxSessions persistent sessions.
func mqttSteps(maxSessions int) []growthStep {
	// each calls f for every subscription, with the connection of its session.
	each := func(f func(c *rawConn, l mqttLoad) error) action {
		return func(t *trial) error {
			return inParallel(len(t.mqtt), func(session int) (err error) {
				for i := session; i < t.size && err == nil; i += len(t.mqtt) {
					err = f(t.mqtt[session], mqttLoad{name: objectName(i), qos: 1})
				}
				return err
			})
		}
	}
	connect := func(t *trial) error {
		t.mqtt = make([]*rawConn, min(t.size, maxSessions))
		return inParallel(len(t.mqtt), func(i int) (err error) {
			if t.mqtt[i], err = dialRaw(t.ctx, t.nodes[1].mqtt, "", 4096); err != nil {
				return err
			}
			return mqttLoad{name: "all", qos: 1, persistent: true}.login(t.mqtt[i], i)
		})
	}
	return []growthStep{
		{"create", inOrder(connect, each(func(c *rawConn, l mqttLoad) error {
			c.send(mqttPacket(mqttSubscribe, []byte{0, 1, 0}, mqttString("bench/"+l.name+"/#"), []byte{l.qos}))
			return nil
		}), each(func(c *rawConn, _ mqttLoad) error {
			_, err := readMQTT(c, mqttSuback, 4)
			return err
		}))},
		{"deliver", inOrder(forEachObject(func(ch *amqp.Channel, name string) error {
			return publishConfirmed(ch, "amq.topic", "bench."+name)
		}), each(func(c *rawConn, _ mqttLoad) error {
			p, err := readMQTT(c, mqttPublish|1<<1, 2)
			if err == nil {
				c.send(mqttPacket(mqttPuback, p[2+p[1]:][:2])) // the packet ID follows the topic
			}
			return cmp.Or(err, c.flush())
		}))},
		listing("connections", "consumers", "bindings"),
		{"delete", inOrder(func(t *trial) error {
			return inParallel(len(t.mqtt), func(i int) error { return mqttLoad{}.logout(t.mqtt[i]) })
		}, awaitListed("bindings", "bench.", 0))},
	}
}

func subscriptionSteps() []growthStep {
	const perConnection = 10
	each := func(f func(c *streamtest.Conn, i int) error) action {
		return func(t *trial) error {
			return inParallel(len(t.streams), func(n int) (err error) {
				for i := n * perConnection; i < min((n+1)*perConnection, t.size) && err == nil; i++ {
					err = f(t.streams[n], i)
				}
				return err
			})
		}
	}
	connect := func(t *trial) error {
		t.streams = make([]*streamtest.Conn, (t.size+perConnection-1)/perConnection)
		return inParallel(len(t.streams), func(i int) (err error) {
			t.streams[i], err = streamtest.Dial(t.ctx, address(t.nodes[1].stream))
			return err
		})
	}
	subscribe := func(c *streamtest.Conn, i int) error { return c.Subscribe(byte(i%perConnection), "o0", 0) }
	flow := inOrder(publishOne("", "o0"), each(func(c *streamtest.Conn, _ int) error {
		_, err := c.Next()
		return err
	}))
	return []growthStep{
		{"", withOneObject(declareQueues(ofQueueType("stream")))},
		{"create", inOrder(connect, each(subscribe))},
		{"deliver", fiveTimes(flow)},
		listing("stream/consumers", "consumers", "queues/%2F/o0"),
		{"failover", inOrder(killFirstNode, flow)},
		{"commit", each(func(c *streamtest.Conn, i int) error {
			stored := c.StoreOffset("o0", objectName(i), 1)
			_, err := c.Offset("o0", objectName(i))
			return cmp.Or(stored, err)
		})},
		{"close", each(func(c *streamtest.Conn, _ int) error { c.Close(); return nil })},
	}
}

func partitionSteps() []growthStep {
	produce := func(t *trial) error {
		records := make([]*kgo.Record, t.size)
		for i := range records {
			records[i] = &kgo.Record{Topic: "t", Partition: int32(i), Value: []byte("body")}
		}
		return t.kafka.ProduceSync(t.ctx, records...).FirstErr()
	}
	return []growthStep{
		{"create", func(t *trial) (err error) {
			if t.kafka, err = kgo.NewClient(kgo.SeedBrokers(address(t.nodes[1].kafka)),
				kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(250*time.Millisecond)); err != nil {
				return err
			}
			context.AfterFunc(t.ctx, t.kafka.Close)
			_, err = t.nodes.createTopic(t.ctx, "t", t.size)
			return err
		}},
		{"metadata", fiveTimes(fiveTimes(func(t *trial) error {
			_, err := t.nodes.findTopic(t.ctx, "t")
			return err
		}))},
		{"produce", fiveTimes(produce)},
		{"fetch", fiveTimes(fetchAllPartitions)},
		{"commit", fiveTimes(func(t *trial) error {
			var offsets kadm.Offsets
			for i := range t.size {
				offsets.AddOffset("t", int32(i), 1, -1)
			}
			admin := kadm.NewClient(t.kafka)
			committed := admin.CommitAllOffsets(t.ctx, "g", offsets)
			_, err := admin.FetchOffsets(t.ctx, "g")
			return cmp.Or(committed, err)
		})},
		listing("queues", "leveret/streams", "leveret/kafka/groups"),
		{"failover", inOrder(killFirstNode, produce)},
		{"delete", func(t *trial) error {
			_, err := kadm.NewClient(t.kafka).DeleteTopic(t.ctx, "t")
			return err
		}},
	}
}

// fetchAllPartitions reads the five records of each partition with a new consumer.
func fetchAllPartitions(t *trial) error {
	c, err := kgo.NewClient(kgo.SeedBrokers(address(t.nodes[1].kafka)), kgo.ConsumeTopics("t"),
		kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer c.Close()
	for left := 5 * t.size; left > 0 && err == nil; {
		fetches := c.PollFetches(t.ctx)
		left, err = left-fetches.NumRecords(), fetches.Err()
	}
	return err
}

func consumedQueues() action {
	return inOrder(declareQueues(ofQueueType("quorum")), startConsumers("", math.MaxInt, nil))
}

// linkSteps measures links that the API lists at path. Each moves a message of publish to the queue of its object.
func linkSteps(path string, create, publish, remove action) []growthStep {
	running := awaitListed(path, `"link_state":"running"`, 1)
	return []growthStep{
		{"", consumedQueues()},
		{"create", inOrder(create, running)},
		{"move", inOrder(publish, awaitDeliveries)},
		listing(path, "parameters", "connections"),
		{"failover", inOrder(killFirstNode, running)},
		{"delete", inOrder(remove, awaitListed(path, "link_state", 0))},
	}
}

func shovelSteps() []growthStep {
	const path = "parameters/shovel/%2F/NAME"
	const shovel = `{"value":{"src-uri":"amqp://","src-queue":"from-NAME","src-queue-args":{"x-queue-type":"quorum"},
		"dest-uri":"amqp://","dest-queue":"NAME","reconnect-delay":1}}`
	publish := func(ch *amqp.Channel, name string) error { return publishConfirmed(ch, "", "from-"+name) }
	return linkSteps("shovels", inOrder(requestEach("PUT", path, shovel), requestEach("GET", path, "")),
		forEachObject(publish), requestEach("DELETE", path, ""))
}

const upstreamMessage = `{"properties":{},"routing_key":"NAME","payload":"body","payload_encoding":"string"}`

// defineUpstream makes a second virtual host the upstream.
func defineUpstream() action {
	const upstream = `{"value":{"uri":"amqp:///up","exchange":"amq.fanout","queue-type":"quorum","reconnect-delay":1}}`
	return withOneObject(inOrder(requestEach("PUT", "vhosts/up", "{}"),
		requestEach("PUT", "parameters/federation-upstream/%2F/up", upstream)))
}

func federate(applyTo string) action {
	return withOneObject(requestEach("PUT", "policies/%2F/federate",
		`{"pattern":"^o","apply-to":"`+applyTo+`","definition":{"federation-upstream":"up"}}`))
}

func federationSteps() []growthStep {
	bind := func(ch *amqp.Channel, name string) error { return ch.QueueBind(name, "", name, false, nil) }
	return slices.Insert(linkSteps("federation-links",
		inOrder(forEachObject(declareFanout), forEachObject(bind),
			awaitListed("exchanges/up/amq.fanout/bindings/source", `"source"`, 1)),
		withOneObject(requestEach("POST", "exchanges/up/amq.fanout/publish", upstreamMessage)),
		forEachObject(deleteExchange),
	), 0, growthStep{"", inOrder(defineUpstream(), federate("exchanges"))})
}

// federatedQueueSteps sets the policy first, so that each declaration and each deletion changes the set of links.
func federatedQueueSteps() []growthStep {
	steps := linkSteps("federation-links", consumedQueues(),
		requestEach("POST", "exchanges/up/amq.default/publish", upstreamMessage), forEachObject(deleteQueue))
	steps[0].run = inOrder(defineUpstream(), federate("queues"))
	return steps
}

func userSteps() []growthStep {
	return []growthStep{
		{"create", inOrder(requestEach("PUT", "users/NAME", `{"password":"NAME","tags":""}`),
			requestEach("PUT", "permissions/%2F/NAME", `{"configure":"^NAME","write":".*","read":".*"}`),
			requestEach("PUT", "topic-permissions/%2F/NAME", `{"exchange":"amq.topic","write":"^NAME","read":".*"}`))},
		{"log in", func(t *trial) error {
			return inParallel(t.size, func(i int) error {
				c, err := amqp.Dial(strings.ReplaceAll(t.nodes[1].uri(), "guest", objectName(i)))
				if err != nil {
					return err
				}
				return c.Close()
			})
		}},
		{"get", inOrder(requestEach("GET", "users/NAME/permissions", ""),
			requestEach("GET", "topic-permissions/%2F/NAME", ""))},
		listing("users", "users/without-permissions", "permissions", "definitions"),
		{"delete", requestEach("DELETE", "users/NAME", "")},
	}
}

func policySteps() []growthStep {
	const path = "policies/%2F/NAME"
	return []growthStep{
		{"create", requestEach("PUT", path, `{"pattern":"^NAME$","definition":{"max-length":1}}`)},
		{"declare", declareQueues(nil)},
		{"change", requestEach("PUT", path, `{"pattern":"^NAME$","definition":{"max-length":2}}`)},
		listing("policies", "queues"),
		{"delete", requestEach("DELETE", path, "")},
	}
}

func scheduleSteps() []growthStep {
	const path = "parameters/schedule/%2F/NAME"
	const schedule = `{"value":{"cron":"@yearly","timezone":"America/New_York","queue":"o0","celery":{"task":"NAME"}}}`
	return []growthStep{
		{"", withOneObject(declareQueues(ofQueueType("quorum")))},
		{"create", requestEach("PUT", path, schedule)},
		listing("leveret/schedules?page=1&page_size=100"),
		{"run", requestEach("POST", "leveret/schedules/%2F/NAME/run", "")},
		{"delete", requestEach("DELETE", path, "")},
	}
}

// failureSteps fails each task by the length limit of its queue.
func failureSteps() []growthStep {
	const path = "leveret/queues/%2F/history/failures"
	declare := func(t *trial) error {
		_, err := t.channels[0].QueueDeclare("history", true, false, false, false, ofQueueType("stream"))
		return err
	}
	args := amqp.Table{"x-id-by": "message-id", "x-history-stream": "history", "x-max-length": 0}
	publish := func(ch *amqp.Channel, name string) error {
		return ch.Publish("", "o0", false, false, amqp.Publishing{MessageId: name, Body: []byte("body")})
	}
	awaitTotal := func(t *trial, total int) error {
		return withOneObject(awaitListed(path+"/groups", fmt.Sprintf(`"total":%d,`, total), 1))(t)
	}
	return []growthStep{
		{"", inOrder(declare, withOneObject(declareQueues(args)), forEachObject(publish),
			func(t *trial) error { return awaitTotal(t, t.size) })},
		listing(path, path+"/groups", path+"?name=none", "leveret/queues/%2F/history/tasks/totals"),
		{"dismiss", func(t *trial) error {
			for query := ""; ; {
				var page struct {
					NextBefore uint64 `json:"next_before"`
				}
				reply, err := t.request("DELETE", path+"?all=true"+query, "")
				if err = cmp.Or(err, json.Unmarshal(reply, &page)); err != nil {
					return err
				} else if page.NextBefore == 0 {
					return awaitTotal(t, 0)
				}
				query = fmt.Sprint("&before=", page.NextBefore)
			}
		}},
	}
}
