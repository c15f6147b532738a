package main

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/server/servertest"
)

func startPlugins(t *testing.T) ports {
	const free = "127.0.0.1:0"
	s := servertest.Start(t, servertest.Options{MQTT: free, WebMQTT: free, STOMP: free, WebSTOMP: free})
	port := func(addr string) int { return int(netip.MustParseAddrPort(addr).Port()) }
	return ports{mqtt: port(s.MQTTAddr()), webMQTT: port(s.WebMQTTAddr()), stomp: port(s.STOMPAddr()),
		webSTOMP: port(s.WebSTOMPAddr())}
}

func sendCycle(send func(int) error) error { return send(flowCycle) }

// TestMessageFlows leaves out QoS 0, which a broker with the default settings may drop on a busy machine.
func TestMessageFlows(t *testing.T) {
	p := startPlugins(t)
	for name, f := range map[string]messageFlow{
		"MQTT":      mqttLoad{name: "a", qos: 1, persistent: true}.flow(p, false, 2),
		"QoS 2":     mqttLoad{name: "c", qos: 2, persistent: true}.flow(p, false, 1),
		"Web MQTT":  mqttLoad{name: "b", qos: 1}.flow(p, true, 1),
		"STOMP":     stompLoad{persistent: true}.flow(p, false),
		"Web STOMP": stompLoad{}.flow(p, true),
	} {
		if err := f.connected(t.Context(), sendCycle); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// skippingLoad loses one message.
type skippingLoad struct{ stompLoad }

func (l skippingLoad) message(n int, body []byte) []byte {
	if n == 7 {
		return nil
	}
	return l.stompLoad.message(n, body)
}

func TestMessageFlowNoticesALostMessage(t *testing.T) {
	f := messageFlow{protocol: skippingLoad{}, port: startPlugins(t).stomp, subscribers: 1}
	if err := f.connected(t.Context(), sendCycle); err == nil || !strings.Contains(err.Error(), "after 7 of") {
		t.Errorf("the flow ended with %v", err)
	}
}
