package metrics

import (
	"maps"
	"slices"

	"github.com/leveretmq/leveret/service/link"
)

// LinkStatus returns RabbitMQ's name for the state of a link, as in the HTTP API and the label "status".
func LinkStatus(s *link.Status) string {
	switch {
	case s.State == link.Starting, s.State == link.Paused: // RabbitMQ's other names would report a pause as a failure
		return string(s.State)
	case s.State == link.Running || s.State == link.Blocked:
		return "running"
	case s.Kind.IsShovel():
		return "terminated"
	case s.State == link.Failed || s.State == link.Stopped:
		return "error"
	}
	return "shutdown"
}

// linkCounts are the metrics of RabbitMQ's plugins rabbitmq_shovel_prometheus and rabbitmq_federation_prometheus.
var linkCounts = []struct {
	name, help string
	kinds      []link.Kind
}{
	{"federation_links", "Number of federation links", []link.Kind{link.FederatedExchange, link.FederatedQueue}},
	{"shovel_dynamic", "Number of dynamic shovels", []link.Kind{link.DynamicShovel}},
	{"shovel_static", "Number of static shovels", []link.Kind{link.StaticShovel}},
}

// The remaining metrics of links are Leveret extensions.

var linkGauges = []metric[*link.Status]{
	{"link_messages_pending", gauge, "Messages that links have received and not yet acknowledged at the source",
		func(s *link.Status) float64 { return float64(s.Pending) }},
}

// linkCounters have no sum on /metrics, because that would decrease whenever a link stops.
var linkCounters = []metric[*link.Status]{
	{"link_messages_forwarded_total", counter, "Messages that a link has forwarded and acknowledged at the source",
		func(s *link.Status) float64 { return float64(s.Forwarded) }},
	{"link_messages_unroutable_total", counter, "Forwarded messages that the destination of a link could not route, and so dropped",
		func(s *link.Status) float64 { return float64(s.Unroutable) }},
	{"link_failures_total", counter, "Failed connection attempts and lost connections of a link",
		func(s *link.Status) float64 { return float64(s.Failures) }},
}

// links returns the links that this node reports. enabled is false if both plugins are disabled.
func (x *scrape) links() (all []labelled[*link.Status], plugins link.Plugins, enabled bool) {
	if x.src.Links == nil {
		return nil, plugins, false
	}
	statuses, plugins := x.src.Links()
	for i := range statuses {
		if s := &statuses[i]; x.includesVHost(s.VHost) {
			all = append(all, labelled[*link.Status]{label(linkLabels(s)...), s})
		}
	}
	return all, plugins, plugins != link.Plugins{}
}

func linkLabels(s *link.Status) []string {
	labels := []string{"vhost", s.VHost, "type", string(s.Kind), "name", s.Name}
	if !s.Kind.IsShovel() {
		labels = append(labels, "upstream", s.Upstream, "id", s.ID())
	}
	return labels
}

// countLinks writes a gauge with the number of links for each value of a label. It skips the links whose value is "".
func (x *scrape) countLinks(all []labelled[*link.Status], name, help, by string, value func(*link.Status) string) {
	counts := map[string]int{}
	for _, l := range all {
		counts[value(l.object)]++
	}
	delete(counts, "")
	x.family(name, gauge, help)
	for _, v := range slices.Sorted(maps.Keys(counts)) {
		x.sample(name, label(by, v), float64(counts[v]))
	}
}

func (x *scrape) aggregatedLinks() {
	if all, enabled := x.linkTotals(); enabled {
		writeSum(&x.textWriter, linkGauges, all)
	}
}

// linkTotals writes the numbers of links, and returns the links. As in RabbitMQ, a metric exists only while its plugin
// is enabled. They are also part of the per-object metrics, so that prometheus.return_per_object_metrics keeps them.
func (x *scrape) linkTotals() (all []labelled[*link.Status], enabled bool) {
	all, plugins, enabled := x.links()
	if !enabled {
		return nil, false
	}
	for _, m := range linkCounts {
		if isShovel := m.kinds[0].IsShovel(); isShovel && !plugins.Shovel || !isShovel && !plugins.Federation {
			continue
		}
		x.countLinks(all, m.name, m.help, "status", func(s *link.Status) string {
			if !slices.Contains(m.kinds, s.Kind) {
				return ""
			}
			return LinkStatus(s)
		})
	}
	x.countLinks(all, "links", "Shovels and federation links by state", "state",
		func(s *link.Status) string { return string(s.State) })
	return all, true
}

func (x *scrape) eachLink() {
	all, _, enabled := x.links()
	if !enabled {
		return
	}
	x.family("link_info", gauge, "1 for each shovel and federation link, with its state")
	for _, l := range all {
		x.sample("link_info", label(append(linkLabels(l.object), "state", string(l.object.State))...), 1)
	}
	writeEach(&x.textWriter, slices.Concat(linkGauges, linkCounters), all)
}
