package metrics

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/protocol/mqtt/state"
)

// The metrics of retained messages and session records are Leveret extensions. Only the node that hosts or leads
// their state queue counts them.
var mqttStateMetrics = []struct {
	name, kind, help string
	value            func(state.Stats) float64
}{
	{"mqtt_retained_messages", gauge, "Retained MQTT messages",
		func(s state.Stats) float64 { return float64(s.Retained.Count) }},
	{"mqtt_retained_bytes", gauge, "Size of retained MQTT messages, with their topics and properties",
		func(s state.Stats) float64 { return float64(s.Retained.Bytes) }},
	{"mqtt_retained_refused_total", counter, "MQTT messages that were not retained because of a limit",
		func(s state.Stats) float64 { return float64(s.Retained.Refused) }},
	{"mqtt_delayed_wills", gauge, "MQTT wills that wait for their delay to pass",
		func(s state.Stats) float64 { return float64(s.Wills.Count) }},
	{"mqtt_session_records", gauge, "Stored records of MQTT sessions",
		func(s state.Stats) float64 { return float64(s.Sessions.Count) }},
	{"mqtt_session_bytes", gauge, "Size of the records of MQTT sessions, with their wills",
		func(s state.Stats) float64 { return float64(s.Sessions.Bytes) }},
	{"mqtt_session_refused_total", counter, "MQTT connections that a limit on session records has refused or closed",
		func(s state.Stats) float64 { return float64(s.Sessions.Refused) }},
}

// mqttState writes the metrics of each virtual host whose state this node has. The limits apply to each virtual
// host, so even /metrics does not add them up.
func (x *scrape) mqttState() {
	var all map[string]state.Stats
	if x.src.MQTTState != nil {
		all = x.src.MQTTState()
	}
	vhosts := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(v string) bool { return !x.reader.SeesVHost(v) })
	for _, m := range mqttStateMetrics {
		x.family(m.name, m.kind, m.help)
		for _, vhost := range vhosts {
			x.sample(m.name, label("vhost", vhost), m.value(all[vhost]))
		}
	}
}
