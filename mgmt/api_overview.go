package mgmt

import (
	"bytes"
	"cmp"
	"runtime"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/exchange"
)

func (c *request) overview() error {
	o := c.identity()
	if c.statsDisabled() {
		o = append(o, field{"node", c.srv.nodeName()}, field{"object_totals", c.objectTotals(false)})
		o = c.clusterOverview(o)
		return respondRow(c, objectColumns(o), o)
	}
	h, traffic := c.historyOptions(), c.traffic()
	churn := c.seriesView(seriesKey{kind: seriesChurn}, c.srv.samples.churn())
	o = append(o, object{
		{"message_stats", traffic.stats(h.messages, overviewStats(traffic.noRates)...)},
		{"churn_rates", churn.stats(h.messages, churnStats)},
		{"queue_totals", traffic.stats(h.lengths, lengthStats)},
		{"object_totals", c.objectTotals(true)},
		{"statistics_db_event_queue", 0},
	}...)
	if c.isMonitor() {
		o = append(o, field{"node", c.srv.nodeName()}, field{"listeners", c.srv.listenersJSON()},
			field{"contexts", c.srv.contexts()})
	}
	o = c.clusterOverview(o)
	return respondRow(c, objectColumns(o), o)
}

// objectColumns returns one column per field of o, so that the query can select fields.
func objectColumns(o object) []column[object] {
	columns := make([]column[object], len(o))
	for i := range o {
		columns[i] = column[object]{o[i].name, func(o object) any { return o[i].value }}
	}
	return columns
}

// diskStats count the operations of RabbitMQ's message store. They are always 0, because Leveret
// writes whole batches.
var diskStats = []stat{{"disk_reads", nil}, {"disk_writes", nil}}

// overviewStats returns the message statistics of the overview. As in RabbitMQ, the disk statistics
// are present even if rates are disabled.
func overviewStats(noRates bool) [][]stat {
	if noRates {
		return [][]stat{diskStats}
	}
	return [][]stat{publishStats, deliverStats, diskStats}
}

var churnStats = []stat{
	{"channel_closed", []int{statChannelClosed}}, {"channel_created", []int{statChannelOpened}},
	{"connection_closed", []int{statConnectionClosed}}, {"connection_created", []int{statConnectionOpened}},
	{"queue_created", []int{statQueueCreated}}, {"queue_declared", []int{statQueueDeclared}}, {"queue_deleted", []int{statQueueDeleted}},
}

// identity returns the fields of the overview that describe the node. The RabbitMQ version is the
// one reported to AMQP clients, and Leveret's own version is a separate field.
func (c *request) identity() object {
	v, kept := c.srv.version(), c.srv.samples
	return object{
		{"management_version", v},
		{"rates_mode", c.srv.opt.API.ratesMode()},
		{"sample_retention_policies", object{{"global", kept.global.reportedAges}, {"basic", kept.basic.reportedAges},
			{"detailed", kept.detailed.reportedAges}}},
		{"exchange_types", exchangeTypes()},
		{"product_version", v},
		{"product_name", cmp.Or(c.srv.opt.API.ProductName, "RabbitMQ")},
		{"rabbitmq_version", v},
		{"leveret_version", broker.Version},
		{"compatibility", c.broker().Compat.Level()},
		{"cluster_name", c.srv.clusterName()},
		{"cluster_tags", c.clusterTags()},
		{"node_tags", tagsObject(c.srv.opt.API.NodeTags)},
		{"default_queue_type", c.broker().VHosts.DefaultQueueType("")},
		{"is_op_policy_updating_enabled", !c.srv.opt.API.Restrictions.OperatorPolicies},
		{"erlang_version", runtimeVersion()},
		{"erlang_full_version", fullVersion()},
		{"crypto_lib_version", cryptoVersion()},
		{"release_series_support_status", "supported"},
		{"disable_stats", c.statsDisabled()},
		{"enable_queue_totals", c.queueTotalsEnabled()},
	}
}

// clusterTags returns the global parameter cluster_tags, or an empty object.
func (c *request) clusterTags() any {
	if p, err := c.broker().Parameters.GetGlobal("cluster_tags"); err == nil && bytes.HasPrefix(p.Value, []byte("{")) {
		return p.Value
	}
	return object{}
}

// These strings stand in for RabbitMQ's Erlang and OpenSSL versions.
func runtimeVersion() string { return strings.TrimPrefix(runtime.Version(), "go") }
func fullVersion() string    { return "Leveret " + broker.Version + ", " + runtime.Version() }
func cryptoVersion() string  { return "Go " + runtimeVersion() }

// statsDisabled and queueTotalsEnabled can each be turned on by the settings or by the query.
func (c *request) statsDisabled() bool {
	return c.srv.opt.API.DisableStats || c.query.Get("disable_stats") == "true"
}

func (c *request) queueTotalsEnabled() bool {
	return c.srv.opt.API.QueueTotals || c.query.Get("enable_queue_totals") == "true"
}

func exchangeTypes() []object {
	var all []object
	for _, kind := range exchange.Types() {
		all = append(all, object{{"name", kind}, {"description", "exchange of type " + kind}, {"enabled", true}})
	}
	return all
}

// traffic sums the statistics of the virtual hosts that the user may see. For monitoring users and
// administrators it returns those of the whole node.
func (c *request) traffic() seriesView {
	node, byVHost := c.broker().Views.Traffic()
	if c.isMonitor() {
		return c.seriesView(seriesKey{kind: seriesNode}, trafficVector(&node))
	}
	sum := seriesView{interval: c.srv.samples.interval.Milliseconds(), noRates: c.srv.samples.noRates,
		opts: c.historyOptions()}
	seen, canSee := 0, c.vhostFilter()
	var one seriesView
	for name, t := range byVHost {
		if canSee(name) {
			one = c.seriesView(seriesKey{seriesVHost, 0, name}, trafficVector(&t))
			sum.merge(one)
			seen++
		}
	}
	if seen == 1 {
		return one // unlike a sum, it has a sample history
	}
	return sum
}

// merge adds another view that was taken at the same moment. The sum has no sample history.
func (p *seriesView) merge(o seriesView) {
	for i := range o.now {
		p.now[i] += o.now[i]
		p.base[i] += o.base[i]
	}
	p.at, p.since = o.at, o.since
}

func (c *request) objectTotals(all bool) object {
	in := c.vhostFilter()
	if c.isMonitor() {
		in = func(string) bool { return true }
	}
	queues, exchanges := c.broker().Views.Count(in)
	connections, consumers := 0, 0
	for _, v := range c.srv.opt.Clients.Connections() {
		if c.canSeeUser(v.User) {
			connections++
		}
	}
	o := object{{"connections", connections}, {"exchanges", exchanges}, {"queues", queues}}
	if !all {
		return o
	}
	channels := 0
	for _, ch := range c.srv.opt.Clients.Channels() {
		if !c.canSeeUser(ch.Connection.User) {
			continue
		}
		if consumers += len(ch.Consumers); ch.IsChannel() {
			channels++
		}
	}
	o = append(o, field{"channels", channels})
	if c.isMonitor() {
		o = append(o, field{"consumers", consumers})
	}
	return o
}

func (s *Server) listenersJSON() []object {
	all := []object{}
	for _, l := range s.opt.Node.listeners() {
		ip, port := l.ipPort()
		all = append(all, object{{"node", s.nodeName()}, {"protocol", l.Protocol}, {"ip_address", ip}, {"port", port},
			{"socket_opts", object{{"backlog", 128}, {"nodelay", true}}}, {"tls", l.isTLS()}})
	}
	return all
}

// contexts lists the HTTP listeners in the format of RabbitMQ's web server.
func (s *Server) contexts() []object {
	all := []object{}
	for _, l := range s.opt.Node.listeners() {
		description, ok := map[string]string{"http": "RabbitMQ Management", "https": "RabbitMQ Management",
			"http/prometheus": "RabbitMQ Prometheus"}[l.Protocol]
		if !ok {
			continue
		}
		ip, port := l.ipPort()
		all = append(all, object{{"ssl_opts", list{}}, {"node", s.nodeName()},
			{"description", description}, {"path", "/"},
			{"cowboy_opts", "[]"}, {"ip", ip}, {"port", strconv.Itoa(port)}, {"protocol", "'" + l.Protocol + "'"}})
	}
	return all
}
