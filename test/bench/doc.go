// Bench runs Leveret's benchmarks and prints a Markdown table with a line for each metric. It also measures RabbitMQ
// if it is installed, NATS JetStream if -nats is set, and Mosquitto if -mosquitto is set, in the rows that they can
// run. `make bench` builds it and finds these peers. Run it from the repository root:
//
//	bin/bench -list                         # the rows and the named selections
//	bin/bench -rows 'transient,kafka-*'     # some rows, with bin/leveret
//	bin/bench -rows page -against HEAD~1    # also prints the tables of the benchmarks page
//	bin/bench -target new=a -target old=b   # two existing builds
//
// A row is measured in rounds, in which the products take turns. A cell shows the median of a product's runs. After
// the colon follow the median of the first build's ratios to that product in each round, and its confidence interval.
// The column "no broker" is what the disk or a bare TCP relay achieves in the same rounds. CPU time (µs) and bytes
// written (kB) are those of all nodes per message, and peak RSS is that of the largest node.
//
// Only ratios are judged: by the limits of a row, and against every other build. docs/reference/benchmark-results.md
// explains the verdicts.
package main
