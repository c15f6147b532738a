// Package metrics writes the broker's metrics in the Prometheus text format, with the names and
// labels of RabbitMQ's Prometheus plugin.
//
// An Exporter reads current values from its Sources on each scrape and streams them to an
// io.Writer, one family after another. It does not use the Prometheus client library for these
// metrics, because the library gathers all samples in memory first, and a node may have very many
// queues. Package mgmt handles the HTTP side: paths, login and compression.
//
// Most families are rows in the tables of queues.go, replicas.go, clients.go, node.go and totals.go.
// To add one, add a row, and name a new table in the Write methods or detailedFamilies below. The
// package also exports the derived values that the HTTP API must report identically; see derived.go.
package metrics

//go:generate go test -run ^TestMetricsReference$ . -update

import (
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/protocol/frontend"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/service/backup"
	"github.com/leveretmq/leveret/service/link"
	"github.com/leveretmq/leveret/service/schedule"
)

// Sources are the data sources of an Exporter. All fields are required, and must be safe for
// concurrent use.
type Sources struct {
	Broker    *broker.Broker
	Clients   Clients
	Resources func() Resources
	Uptime    func() time.Duration
	OpenFiles func() int   // open file descriptors; 0 if unknown
	MaxFiles  func() int64 // their limit; 0 if unknown
	Logins    func() []frontend.LoginCounts
	// Utilisation returns a queue's consumer utilisation, from 0 to 1.
	Utilisation func(*broker.QueueView) float64
	// MessageAge returns the age in seconds of the message with sequence number seq. now is the
	// broker's time in Unix milliseconds.
	MessageAge func(queueID, seq uint64, now int64) float64
	// KafkaGroups returns the consumer groups that the node coordinates in some virtual hosts. It may be nil.
	KafkaGroups func(in func(vhost string) bool) []group.View
	// MQTTState returns, by virtual host, the retained messages and delayed wills that the node leads. It may be nil.
	MQTTState func() map[string]state.Stats
	// Links returns the shovels and federation links that the node reports, and its enabled plugins. It may be nil.
	Links func() ([]link.Status, link.Plugins)
	// HistoryMemory and ReplicaMemory estimate the bytes of the statistics and of the replicas. They may be nil.
	HistoryMemory, ReplicaMemory func() int64
	// Certificates returns when each certificate expires, by listener protocol or configuration key. It may be nil.
	Certificates func() map[string]time.Time
	// Schedules runs the recurring schedules. It may be nil.
	Schedules *schedule.Manager
	Backups   *backup.Service // nil on an in-memory node
}

// Clients gives access to the client connections of the node.
type Clients interface {
	Connections() []frontend.ConnectionView
	Channels() []*frontend.ChannelView
	Churn() frontend.ConnectionChurn
	Counters() *frontend.Counters
	// Wire returns the network traffic of all connections, including closed ones, by virtual host.
	Wire() map[string]frontend.WireCounts
}

// Resources describes the node's resource usage and limits.
type Resources struct {
	MemoryUsed, MemoryLimit, DiskFree, DiskLimit int64 // in bytes; 0 means no limit
	LogWrites, LogWritten, LogSyncs              int64 // writes, bytes and syncs of the message log since startup
	LogMemory                                    int64 // bytes of the message log's cache and index
	LogSyncTime                                  time.Duration

	DiskStall          time.Duration // the recent sync time if the disk is stalled, otherwise 0
	LowFileDescriptors bool          // new AMQP clients are refused for lack of file descriptors
}

// Exporter writes metrics. It is safe for concurrent use.
//
// Its Write methods call the writer once per line, so the writer should be buffered. They ignore
// write errors, which the caller gets when it flushes the buffer.
type Exporter struct {
	src     Sources
	process http.Handler // the client library's collectors
}

// NewExporter returns an Exporter that reads from src.
func NewExporter(src Sources) *Exporter {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return &Exporter{src: src, process: promhttp.HandlerFor(registry, promhttp.HandlerOpts{DisableCompression: true})}
}

// Reader says which names the client of a scrape may see.
type Reader struct {
	SeesVHost func(vhost string) bool // its name, and those of the objects in it
	SeesUser  func(user string) bool  // the names of the user's connections and channels
}

// Unrestricted returns the Reader who sees all names.
func Unrestricted() Reader { return Reader{everyName, everyName} }

// scrape writes one metrics response. It covers the queues, channels and connections that existed
// when it started.
type scrape struct {
	textWriter
	src             *Sources
	reader          Reader
	includesVHost   func(vhost string) bool // selects the requested virtual hosts
	queues          []broker.QueueRef
	clients         []*frontend.ChannelView // all publishers and consumers
	channels        []*frontend.ChannelView // those of clients that are channels
	kafkaGroupViews func() []group.View     // asks the coordinators at most once
	connections     []frontend.ConnectionView
}

func (e *Exporter) newScrape(w io.Writer, r Reader) *scrape {
	return &scrape{textWriter: textWriter{w: w, prefix: "rabbitmq_"}, src: &e.src, reader: r}
}

// collect lists the local queues of the selected virtual hosts, and all channels, sessions and connections.
func (x *scrape) collect(in func(vhost string) bool) {
	x.includesVHost = in
	x.queues = x.src.Broker.Views.LocalQueueRefs(in)
	x.clients = x.src.Clients.Channels()
	x.channels = slices.DeleteFunc(slices.Clone(x.clients), func(c *frontend.ChannelView) bool {
		return !c.IsChannel()
	})
	x.kafkaGroupViews = sync.OnceValue(x.loadKafkaGroups)
	x.connections = x.src.Clients.Connections()
}

// collectNamed is collect for a response in which every object has its own series, and so must be visible.
func (x *scrape) collectNamed(vhosts []string) {
	x.collect(func(name string) bool {
		return (len(vhosts) == 0 || slices.Contains(vhosts, name)) && x.reader.SeesVHost(name)
	})
	isHidden := func(c *frontend.ChannelView) bool { return !x.reader.SeesUser(c.Connection.User) }
	x.clients, x.channels = slices.DeleteFunc(x.clients, isHidden), slices.DeleteFunc(x.channels, isHidden)
	x.connections = slices.DeleteFunc(x.connections, func(c frontend.ConnectionView) bool {
		return !x.reader.SeesUser(c.User)
	})
}

func everyName(string) bool { return true }

// WriteAggregated writes the metrics of /metrics. Unlike some of RabbitMQ's, its counters do not
// decrease when a queue is deleted or a channel or connection closes.
func (e *Exporter) WriteAggregated(w io.Writer, r Reader) {
	x := e.newScrape(w, r)
	x.collect(everyName)
	x.node("aggregated")
	x.aggregatedQueues(slices.Concat(queueCoarse, x.queueMetrics(), queueDeliverable, x.workState()))
	x.aggregatedLag()
	x.aggregatedKafkaGroups()
	x.aggregatedTransactions()
	x.mqttState()
	x.aggregatedArchives()
	writeSum(&x.textWriter, compactionStreamMetrics, x.compactedStreams())
	x.aggregatedLinks()
	x.schedules()
	writeSum(&x.textWriter, channelGauges, x.eachChannel())
	writeSum(&x.textWriter, connectionGauges, x.eachConnection())
	node, _ := x.src.Broker.Views.Traffic()
	queues := node.Queues()
	onChannels, toExchanges := splitPublishes(&node)
	d, _ := splitDeliveries(&queues)
	writeSingle(&x.textWriter, channelPublishes, &onChannels)
	writeSingle(&x.textWriter, channelDeliveries, &d)
	writeSingle(&x.textWriter, slices.Concat(connectionBytes, connectionPackets), x.totalTraffic())
	writeSingle(&x.textWriter, slices.Concat(exchangePublishes, exchangeConfirms), &toExchanges)
	writeSingle(&x.textWriter, slices.Concat(queuePublishes, exchangeToQueue, queueDeliveries, workCounters),
		&broker.QueueView{Stats: queue.Stats{Counters: queues}})
	x.aggregatedRemovals(&queues)
	x.aggregatedParked()
	x.timeHistograms([]queueTimes{{TimeHistograms: queues.Times()}})
	x.totals(&node)
}

// WritePerObject writes the metrics of /metrics/per-object.
func (e *Exporter) WritePerObject(w io.Writer, r Reader) {
	x := e.newScrape(w, r)
	x.collectNamed(nil)
	x.node("per-object")
	x.eachQueue(slices.Concat(queueCoarse, x.queueMetrics(), queuePublishes, exchangeToQueue,
		queueDeliveries, x.queueAges()))
	x.queueInfo()
	x.queueHealth()
	x.eachWorkQueue()
	x.eachRemoval()
	x.eachParked()
	x.eachLag()
	x.eachKafkaGroup()
	x.eachTransactionalStream()
	x.mqttState()
	x.eachArchive()
	x.eachCompaction()
	x.linkTotals()
	x.eachLink()
	x.schedules()
	x.exchanges()
	writeEach(&x.textWriter, channelGauges, x.eachChannel())
	writeEach(&x.textWriter, channelPublishes, x.channelPublishes())
	writeEach(&x.textWriter, channelDeliveries, x.channelDeliveries())
	writeEach(&x.textWriter, slices.Concat(connectionBytes, connectionPackets, connectionGauges), x.eachConnection())
	node, _ := x.src.Broker.Views.Traffic()
	x.totals(&node)
}

// detailedFamilies are the families that /metrics/detailed offers. All but queue_removal_metrics,
// queue_replica_metrics, queue_work_metrics, link_metrics and the Kafka families are RabbitMQ's.
var detailedFamilies = []struct {
	name  string
	write func(*scrape)
}{
	{"queue_coarse_metrics", func(x *scrape) { x.eachQueue(queueCoarse) }},
	{"queue_metrics", func(x *scrape) { x.eachQueue(slices.Concat(x.queueMetrics(), x.queueAges())) }},
	{queueConsumerCount, func(x *scrape) { x.eachQueue(queueConsumers) }},
	{"queue_replica_metrics", (*scrape).queueHealth},
	{"queue_removal_metrics", func(x *scrape) { x.eachRemoval(); x.eachParked() }},
	{"queue_work_metrics", (*scrape).eachWorkQueue},
	{"stream_archive_metrics", (*scrape).eachArchive},
	{"stream_compaction_metrics", (*scrape).eachCompaction},
	{"stream_consumer_metrics", (*scrape).eachLag},
	{"kafka_group_metrics", (*scrape).eachKafkaGroup},
	{"kafka_transaction_metrics", (*scrape).eachTransactionalStream},
	{"link_metrics", (*scrape).eachLink},
	{"queue_delivery_metrics", func(x *scrape) { x.eachQueue(queueDeliveries) }},
	{"queue_exchange_metrics", func(x *scrape) { x.eachQueue(exchangeToQueue) }},
	{"connection_coarse_metrics", func(x *scrape) { writeEach(&x.textWriter, connectionBytes, x.eachConnection()) }},
	{"connection_metrics", func(x *scrape) {
		writeEach(&x.textWriter, slices.Concat(connectionPackets, connectionGauges), x.eachConnection())
	}},
	{"connection_churn_metrics", (*scrape).churn},
	{"channel_metrics", func(x *scrape) { writeEach(&x.textWriter, channelGauges, x.eachChannel()) }},
	{"channel_exchange_metrics", func(x *scrape) { writeEach(&x.textWriter, channelPublishes, x.channelPublishes()) }},
	{"channel_queue_metrics", func(x *scrape) { writeEach(&x.textWriter, channelDeliveries, x.channelDeliveries()) }},
	{"channel_queue_exchange_metrics", func(x *scrape) { x.eachQueue(queuePublishes) }},
	{"exchange_metrics", (*scrape).exchanges},
	{"node_coarse_metrics", func(x *scrape) { writeSingle(&x.textWriter, nodeCoarse, x.src.usage()) }},
	{"node_metrics", func(x *scrape) { writeSingle(&x.textWriter, nodeLimits, x.src.usage()) }},
	{"node_persister_metrics", func(x *scrape) { writeSingle(&x.textWriter, nodePersister, x.src.usage()) }},
	{"auth_attempt_metrics", (*scrape).logins},
	{"alarms_metrics", (*scrape).alarms},
	{"vhost_status", (*scrape).vhostStatus},
	{"exchange_names", (*scrape).exchangeNames},
	{"exchange_bindings", (*scrape).exchangeBindings},
}

const queueConsumerCount = "queue_consumer_count"

// WriteDetailed writes the metrics of /metrics/detailed for the named families, and ignores unknown
// names. If vhosts is empty, it covers all virtual hosts.
func (e *Exporter) WriteDetailed(w io.Writer, r Reader, families, vhosts []string) {
	x := e.newScrape(w, r)
	x.collectNamed(vhosts)
	// queue_metrics includes the consumer count, and no metric may appear twice.
	if slices.Contains(families, "queue_metrics") {
		families = slices.DeleteFunc(slices.Clone(families), func(name string) bool {
			return name == queueConsumerCount
		})
	}
	for _, f := range detailedFamilies {
		if slices.Contains(families, f.name) {
			x.prefix = "rabbitmq_detailed_"
			f.write(x)
		}
	}
	x.prefix = "rabbitmq_detailed_"
	if slices.ContainsFunc(families, func(name string) bool {
		return name == queueConsumerCount || name == "queue_metrics" || name == "queue_coarse_metrics"
	}) {
		x.queueInfo()
	}
	x.prefix = "rabbitmq_"
	x.identity("detailed")
}

// WriteProcess writes the Prometheus client library's metrics about the Go runtime and the process.
// r is the scraper's request, which the library's handler needs.
func (e *Exporter) WriteProcess(w io.Writer, r *http.Request) {
	plain := r.Clone(r.Context())
	plain.Header = http.Header{} // selects the uncompressed text format
	e.process.ServeHTTP(&bodyOnlyWriter{w}, plain)
}

// bodyOnlyWriter is an http.ResponseWriter that writes the body and discards the status and
// headers.
type bodyOnlyWriter struct{ io.Writer }

// Header returns a header that is discarded.
func (bodyOnlyWriter) Header() http.Header { return http.Header{} }

// WriteHeader does nothing.
func (bodyOnlyWriter) WriteHeader(int) {}
