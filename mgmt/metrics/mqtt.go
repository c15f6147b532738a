package metrics

import (
	"slices"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/frontend"
)

// byVersion has one number for each of frontend.MQTTProtocols.
type byVersion [len(frontend.MQTTProtocols)]int

var mqttLabels = [len(frontend.MQTTProtocols)]string{`protocol="mqtt310"`, `protocol="mqtt311"`, `protocol="mqtt50"`}

// mqttLabels returns the labels of frontend.MQTTProtocols, or none unless MQTT is enabled.
func (x *scrape) mqttLabels() []string {
	if !x.src.Clients.Counters().MQTT.Enabled.Load() {
		return nil
	}
	return mqttLabels[:]
}

// mqttClientCounts counts MQTT clients. As in RabbitMQ, a subscriber counts once, although it may have a consumer on
// each of several queues.
type mqttClientCounts struct {
	subscribers, publishers byVersion
	consumers               int
}

func (x *scrape) countMQTTClients() (n mqttClientCounts) {
	for _, c := range x.mqttClients {
		i := slices.Index(frontend.MQTTProtocols[:], c.Connection.MQTT.Protocol)
		if n.consumers += len(c.Consumers); len(c.Consumers) > 0 {
			n.subscribers[i]++
		}
		if c.Publish.Published > 0 {
			n.publishers[i]++
		}
	}
	return n
}

func (x *scrape) mqttGauge(name string, n byVersion) {
	for i, protocol := range x.mqttLabels() {
		x.sample(name, "{"+protocol+"}", float64(n[i]))
	}
}

func (x *scrape) mqttDeliveries(m metric[broker.DeliverCounts]) {
	for i, protocol := range x.mqttLabels() {
		for j, kind := range frontend.MQTTQueueTypes {
			counts := x.src.Clients.Counters().MQTT.Deliveries[i][j].Load()
			x.sample(m.name, "{"+protocol+`,queue_type="`+kind+`"}`, m.value(counts))
		}
	}
}

// mqttDrops writes the QoS 0 messages that were dropped for slow subscribers. RabbitMQ counts them as dead letters.
func (x *scrape) mqttDrops(name string) {
	if c := &x.src.Clients.Counters().MQTT; c.Enabled.Load() {
		x.sample(name, deadLetterLabels("mqtt_qos0", "disabled"), float64(c.Dropped.Load()))
	}
}
