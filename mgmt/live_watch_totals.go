package mgmt

import (
	"strings"

	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/service/link"
)

// protocolFamilies maps a part of frontend.ConnectionView.Protocol to the name of its total.
var protocolFamilies = [][2]string{{"AMQP 0-", "amqp091"}, {frontend.AMQP10Protocol, "amqp10"}, {"MQTT", "mqtt"},
	{"STOMP", "stomp"}, {frontend.StreamProtocol, "stream"}, {frontend.KafkaProtocol, "kafka"}} // read-only

// breakdown returns the sums that only the overview needs: this node's connections by protocol, and its links.
func (w *watcher) breakdown() (sums object) {
	c, canSee := w.c, w.c.vhostFilter()
	inScope := func(vhost string) bool { return w.vhost == "" || w.vhost == vhost }
	connections := map[string]int{}
	for _, v := range c.srv.opt.Clients.Connections() {
		if c.canSeeUser(v.User) && inScope(v.VHost) {
			connections[v.Protocol]++
		}
	}
	for _, family := range protocolFamilies {
		sum := 0
		for protocol, n := range connections {
			if strings.Contains(protocol, family[0]) {
				sum += n
			}
		}
		sums = append(sums, field{"connections_" + family[1], sum})
	}
	links, _ := c.srv.metricLinks()
	total, byState := 0, map[link.State]int{}
	for _, s := range pointers(links) {
		if c.isMonitor() && inScope(s.VHost) && canSee(s.VHost) && !s.IsFinished() {
			total++
			byState[s.State]++
		}
	}
	return append(sums, field{"links", total}, field{"links_running", byState[link.Running]},
		field{"links_paused", byState[link.Paused]})
}
