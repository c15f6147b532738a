package metrics

import "time"

// The metrics of Kafka transactions are Leveret extensions. The leaders of the partitions report them, and not the
// coordinator, so they include the transactions that it has lost.

// openTransactions describes the open transactions of one stream or of all.
type openTransactions struct {
	labels string
	count  int
	oldest time.Duration
}

// loadTransactions returns the total, and the streams that have an open transaction.
func (x *scrape) loadTransactions() (total openTransactions, each []openTransactions) {
	now := x.src.Broker.Now()
	for _, q := range x.queues {
		if open := q.OpenTransactions(); len(open) > 0 {
			vhost, name, _ := q.Identity()
			age := max(now.Sub(time.UnixMilli(open[0].Time)), 0)
			each = append(each, openTransactions{label("vhost", vhost, "queue", name), len(open), age})
			total.count, total.oldest = total.count+len(open), max(total.oldest, age)
		}
	}
	return total, each
}

func (x *scrape) aggregatedTransactions() {
	total, _ := x.loadTransactions()
	x.writeTransactions(total)
}

func (x *scrape) eachTransactionalStream() {
	_, each := x.loadTransactions()
	x.writeTransactions(each...)
}

func (x *scrape) writeTransactions(all ...openTransactions) {
	const count, age = "kafka_transactions_open", "kafka_transaction_max_age_seconds"
	x.family(count, gauge, "Open Kafka transactions, counted once for each partition that has their records")
	for _, t := range all {
		x.sample(count, t.labels, float64(t.count))
	}
	x.family(age, gauge, "Time since the oldest open Kafka transaction wrote its first record to a partition")
	for _, t := range all {
		x.sample(age, t.labels, t.oldest.Seconds())
	}
}
