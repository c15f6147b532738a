package main

import (
	"cmp"
	"slices"
	"strings"
)

// A pageTable is a table of docs/operate/benchmarks.md.
type pageTable struct {
	heading string
	head    []string // the first column's name, then peers, leveretColumn or diskColumn
	lines   []pageLine
}

// A pageLine shows some metrics of a row. Their keys are separated by commas.
type pageLine struct{ title, row, keys string }

const leveretColumn, diskColumn = "Leveret", "Without a broker"

func pageTables() []pageTable {
	const cost, write, read = "/s,µs", "write /s,write µs,write kB", "read /s,read µs"
	const confirm = "confirm p50 ms,confirm p99 ms"
	const delivery = "delivery p50 ms,delivery p99 ms"
	const sendfile = "sendfile read /s,sendfile read µs"
	const memory = "peak MB,afterwards MB"
	all := []string{"Workload", rabbitName, natsName, natsFsyncName, leveretColumn}
	return []pageTable{
		{"Disk", []string{"Measurement", diskColumn}, []pageLine{
			{"One small write and fsync after another", "window-1", cost},
			{"Latency of that fsync, median and p99", "window-1", "p50 ms,p99 ms"},
			{"Three fsyncs per message, at up to 2,000 messages per second", "replicated-latency", cost},
			{"Appending to three files, with an fsync every 4 MiB", "stream-large-3", "disk MB/s"},
			{"That bandwidth in messages of 1 KiB with three replicas", "stream-large-3", "write /s,write µs"},
			{"Receiving, checking and syncing messages of 1 KiB, five batches in flight", "kafka-produce",
				"produce /s,produce µs"},
		}},
		{"Default queues on three nodes", []string{"Workload", rabbitName, leveretColumn}, []pageLine{
			{"Full speed", "default-full-speed", cost},
			{"100 queues, each with a waiting publisher and a consumer with prefetch 4", "tasks-classic", cost},
			{"2,000 persistent messages per second", "default-persistent", micros},
			{"Confirm latency at that rate, median and p99", "default-persistent", confirm},
			{"2,000 transient messages per second, without confirms", "default-transient", micros},
			{"Delivery latency at that rate, median and p99", "default-transient", delivery},
			{"`basic.get` and ack, elapsed", "get", "elapsed µs"},
			{"`basic.get` and ack through another node than the leader's", "get", "through another node µs"},
			{"Request and reply with transient messages, elapsed", "rpc", "elapsed µs"},
			{"Request and reply through another node than the leader's", "rpc", "through another node µs"},
			{"Declare and delete a durable queue, elapsed", "short-lived", "empty ms"},
		}},
		{"Throughput on one node", []string{"Workload", rabbitName, leveretColumn}, []pageLine{
			{"Transient messages, auto-ack", "transient", cost},
			{"Persistent messages, confirms and acks", "persistent", cost},
			{"Persistent messages, 10 queues", "ten-queues", cost},
			{"One publisher that waits for each confirm", "window-1", cost},
			{"50 publishers that wait for each confirm", "window-1-50p", cost},
			{"Transient messages of 64 KiB", "64k", cost},
			{"Transient messages of 1 MiB", "1m", cost},
			{"2,000 messages per second: confirm latency, median and p99", "latency", confirm},
			{"2,000 messages per second: delivery latency, median and p99", "latency", delivery},
		}},
		{"Three replicas in every product", all, []pageLine{
			{"Full speed", "replicated", cost},
			{"Messages of 4 KiB", "replicated-4k", cost},
			{"One publisher that waits for each confirm", "replicated-window-1", cost},
			{"50 publishers that wait for each confirm", "replicated-50p", "confirmed /s,confirmed µs"},
			{"100 waiting publishers, 100 consumers with prefetch 4, one queue", "tasks-one-queue", cost},
			{"100 waiting publishers, 100 consumers with prefetch 4, 100 queues", "tasks", cost},
			{"20 workers with prefetch 1", "replicated-workers", cost},
			{"2,000 messages per second", "replicated-latency", micros},
			{"Confirm latency at that rate, median and p99", "replicated-latency", confirm},
		}},
		{"Streams", all, []pageLine{
			{"Write, one node", "stream-small", write},
			{"Write, three replicas", "stream-small-3", write},
			{"Write 1 KiB, one node", "stream-large", write},
			{"Write 1 KiB, three replicas", "stream-large-3", write},
			{"Kafka produce, 1 KiB, five batches in flight, one node", "kafka-produce", "produce /s,produce µs,produce kB"},
			{"Read, one node", "stream-small", read},
			{"Read 1 KiB, one node", "stream-large", read},
			{"Read with `verifies_crc` (sendfile), one node", "stream-small", sendfile},
			{"Read 1 KiB with `verifies_crc` (sendfile), one node", "stream-large", sendfile},
		}},
		{"Memory and startup", []string{"Case", rabbitName, leveretColumn}, []pageLine{
			{"Three saturated nodes together, one replicated queue: peak, and 15 s later", "memory-one", memory},
			{"Three saturated nodes together, ten replicated queues: peak, and 15 s later", "memory-ten", memory},
			{"Resident memory with 1,000 idle connections", "idle-connections", "RSS MB"},
			{"Peak while a million messages of 1 KiB fill and drain a queue", "fill-drain-1k", "RSS MB"},
			{"Startup until connections are accepted", "cold-start", millis},
			{"Restart after `kill -9` with a million messages of 1 KiB", "restart", "warm s"},
		}},
	}
}

func pageRows() (keys []string) {
	for _, t := range pageTables() {
		for _, l := range t.lines {
			if !slices.Contains(keys, l.row) {
				keys = append(keys, l.row)
			}
		}
	}
	return keys
}

// page returns the page's tables, without the lines whose rows were not measured.
func (r *runner) page(outcomes []*outcome) (markdown string) {
	source := map[string]string{leveretColumn: r.primary().name, diskColumn: baselineName}
	for _, t := range pageTables() {
		markdown += "\n## " + t.heading + "\n\n" + tableHead(t.head...)
		for _, l := range t.lines {
			i := slices.IndexFunc(outcomes, func(o *outcome) bool { return o.row.key == l.row })
			if i < 0 {
				continue
			}
			cells := []string{l.title}
			for _, column := range t.head[1:] {
				cells = append(cells, outcomes[i].cell(cmp.Or(source[column], column), strings.Split(l.keys, ",")...))
			}
			markdown += tableLine(cells...)
		}
	}
	return markdown
}
