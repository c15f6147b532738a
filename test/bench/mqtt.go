package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"
)

// mqttRows compare MQTT with RabbitMQ's and with Mosquitto.
func mqttRows() []row {
	tenth, fifth := []limit{{micros, 0.1, rabbitName}}, []limit{{micros, 0.2, rabbitName}}
	rows := []row{
		{key: "mqtt-qos0", title: "MQTT QoS 0, 1p 1c", limits: tenth,
			measure: mqttFlow(mqttLoad{name: "qos0"}, false, 1)},
		{key: "mqtt-qos1", title: "MQTT QoS 1, clean session, 1,000 in flight, 1p 1c", limits: tenth,
			measure: mqttFlow(mqttLoad{name: "qos1", qos: 1}, false, 1)},
		{key: "mqtt-persistent", title: "same, persistent session", limits: tenth,
			measure: mqttFlow(mqttLoad{name: "persistent", qos: 1, persistent: true}, false, 1)},
		{key: "mqtt-qos2", title: "MQTT QoS 2, persistent sessions, 1,000 in flight, 1p 1c", leveretOnly: true,
			measure: mqttFlow(mqttLoad{name: "qos2", qos: 2, persistent: true}, false, 1)},
		{key: "mqtt-prefetch-10", title: "MQTT QoS 1, clean session, 10 deliveries in flight (the default), 1p 1c",
			limits: tenth, measure: mqttFlow(mqttLoad{name: "prefetch", qos: 1, inFlight: 10}, false, 1)},
		{key: "mqtt-web", title: "MQTT over WebSocket, QoS 0, 1p 1c", limits: fifth,
			measure: mqttFlow(mqttLoad{name: "web"}, true, 1)},
		{key: "mqtt-fanout", title: "MQTT QoS 0, fan-out 1 to 100 subscribers, per delivery",
			limits:  []limit{{micros, 1, mosquittoName}},
			measure: mqttFlow(mqttLoad{name: "fanout"}, false, 100)},
		{key: "mqtt-nagle", title: "MQTT QoS 1, round trips of a client that uses Nagle's algorithm",
			leveretOnly: true, measure: nagleRoundTrips},
		{key: "mqtt-idle", title: "memory per idle MQTT subscriber, QoS 0", fresh: true, once: true,
			measure: idleSubscribers(0)},
		{key: "mqtt-idle-qos1", title: "same, QoS 1", fresh: true, once: true,
			measure: idleSubscribers(1)},
	}
	for i := range rows {
		rows[i].with, rows[i].mosquitto = withPlugins, !rows[i].leveretOnly
	}
	return rows
}

// pluginsEnabled and pluginConfig configure MQTT and STOMP for both Leveret and RabbitMQ.
const pluginsEnabled = "rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_web_mqtt,rabbitmq_web_stomp"

// pluginConfig raises the prefetch to that of the AMQP rows, and the limit for QoS 0 above the window.
func pluginConfig(p ports) string {
	return fmt.Sprintf("mqtt.listeners.tcp.1 = %s\nstomp.listeners.tcp.1 = %s\n"+
		"web_mqtt.tcp.ip = 127.0.0.1\nweb_mqtt.tcp.port = %d\nweb_stomp.tcp.ip = 127.0.0.1\nweb_stomp.tcp.port = %d\n"+
		"mqtt.prefetch = %d\nmqtt.mailbox_soft_limit = %d\n",
		address(p.mqtt), address(p.stomp), p.webMQTT, p.webSTOMP, flowWindow, flowCycle)
}

func mqttFlow(load mqttLoad, web bool, subscribers int) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		count := b.pickCount(200_000, 2_000_000)
		if load.qos == 2 { // each step of the exchange waits for the disk
			count /= 10
		}
		if subscribers > 1 { // a further delivery costs less than a message
			count = 5 * count / subscribers
		}
		return load.flow(b.ports, web, subscribers).measure(ctx, b, r.scaled(count))
	}
}

func (l mqttLoad) flow(p ports, web bool, subscribers int) messageFlow {
	if web {
		return messageFlow{protocol: l, port: p.webMQTT, subprotocol: "mqtt", subscribers: subscribers}
	}
	return messageFlow{protocol: l, port: p.mqtt, subscribers: subscribers}
}

// nagleRoundTrips publishes to the client's own subscription, after it has acknowledged the last delivery in a write of
// its own. Its kernel holds back the publish until the broker's has acknowledged that write.
func nagleRoundTrips(ctx context.Context, r *runner, b *broker) ([]metric, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the connection
	c, err := dialRaw(ctx, b.mqtt, "", 4096)
	if err != nil {
		return nil, err
	}
	l := mqttLoad{name: "nagle", qos: 1}
	if err := errors.Join(c.nc.(*net.TCPConn).SetNoDelay(false), l.login(c, 0)); err != nil {
		return nil, err
	}
	return cluster{b}.timedReads(r, "round trip", 1, func() (err error) {
		c.send(l.message(0, flowBody(0)))
		for i := 0; i < 2 && err == nil; i++ { // the PUBACK and the delivery, in either order
			if next, _ := c.in.Peek(1); len(next) > 0 && next[0] == mqttPuback {
				err = l.readConfirm(c)
			} else {
				_, err = l.readDelivery(c)
			}
		}
		return errors.Join(err, c.flush())
	})
}

var idleSubscriberCounts = []int{1000, 5000, 10_000}

func idleMetricName(subscribers int) string { return fmt.Sprintf("at %d,000", subscribers/1000) }

// idleSubscribers measures the growth of the broker's memory per subscriber, while it adds more and more of them. Each
// has a clean session and a topic of its own.
func idleSubscribers(qos byte) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) (fs []metric, err error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel() // closes the connections
		// The first subscriber pays for what the broker loads only once.
		if err := addSubscribers(ctx, b, qos, -1, 0); err != nil {
			return nil, err
		}
		before, err := settledMemory(ctx, r, b)
		for i, have := 0, 0; i < len(idleSubscriberCounts) && err == nil; i++ {
			want, after := r.scaled(idleSubscriberCounts[i]), 0.0
			if err = addSubscribers(ctx, b, qos, have, want); err == nil {
				after, err = settledMemory(ctx, r, b)
			}
			have = want
			each := (after - before) / float64(have)
			fs = append(fs, metric{idleMetricName(idleSubscriberCounts[i]), kilobytes, each})
		}
		return fs, err
	}
}

// addSubscribers connects the subscribers with the numbers in [from, to), which stay until ctx ends.
func addSubscribers(ctx context.Context, b *broker, qos byte, from, to int) error {
	var errs [8]error // one for each client that connects at a time
	var group sync.WaitGroup
	for i := range errs {
		group.Go(func() {
			for n := from + i; n < to && errs[i] == nil; n += len(errs) {
				var c *rawConn
				if c, errs[i] = dialRaw(ctx, b.mqtt, "", 256); errs[i] == nil {
					errs[i] = mqttLoad{name: "idle" + strconv.Itoa(n), qos: qos}.login(c, 0)
				}
			}
		})
	}
	group.Wait()
	return errors.Join(errs[:]...)
}

// settledMemory returns the anonymous memory of a broker's processes in kB, once idle connections have had time to
// release their buffers, and the broker to return the garbage of their logins.
func settledMemory(ctx context.Context, r *runner, b *broker) (float64, error) {
	if err := sleep(ctx, min(r.idle, 15*time.Second)); err != nil {
		return 0, err
	}
	kiB, err := cluster{b}.procTotal("status", "RssAnon:")
	return kiB * 1.024, err
}
