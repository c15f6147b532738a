// Bench runs Leveret's benchmarks and prints a Markdown table. Each row shows the results of one
// case, the limits that Leveret must meet, and whether it meets them. RabbitMQ is measured too if
// it is installed, NATS JetStream in some cluster rows if -nats is set, and Mosquitto in the MQTT
// rows if -mosquitto is set. Run it from the repository root:
//
//	go build -C test -o ../bin/bench ./bench
//	bin/bench                          # every row, with bin/leveret
//	bin/bench -rows transient,fanout   # selected rows
//	bin/bench -streams                 # the stream protocol, in a table of its own
//	bin/bench -target old=/tmp/leveret # another build of Leveret
//
// `leveret bench` generates the load. Each row is measured several times. The brokers alternate,
// and those that are not being measured are suspended with SIGSTOP. The table shows the best rate
// and the median of every other metric. Cluster rows show the median rate.
//
// A limit that is relative to another product applies to the median of the ratios of paired runs.
// It is checked if a column has that product's name, from -against or from -target.
package main
