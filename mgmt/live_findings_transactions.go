package mgmt

import (
	"fmt"
	"slices"
	"time"

	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/mgmt/diagnose"
	streams "github.com/leveretmq/leveret/stream"
)

const (
	// longAge is five times the clients' default timeout. Only the coordinator knows whether such a transaction hangs.
	longAge = 5 * time.Minute
	// abortTime is how long a coordinator may take to abort a transaction after its timeout.
	abortTime  = time.Minute
	manyAborts = streams.MaxAborts * 8 / 10
)

// transactionFindings checks the Kafka transactions of one stream. open starts with the oldest.
func transactionFindings(
	open []streams.Outcome, aborts int, now time.Time, maxTimeout time.Duration,
) (all []diagnose.Finding) {
	if i := slices.IndexFunc(open, func(o streams.Outcome) bool { return o.State == streams.Lost }); i >= 0 {
		all = append(all, diagnose.Finding{Code: "hanging_transaction",
			Text: fmt.Sprintf("a recovery may have lost the aborts of Kafka transactions, so consumers and compaction "+
				"wait at offset %d", open[i].First),
			Fix: "run `leveret streams list_kafka_transactions` in the stream's virtual host. For each producer with " +
				"outcome_lost, run `leveret streams commit_kafka_transaction --stream NAME --producer-id ID`, which " +
				"can deliver aborted records, or abort_kafka_transaction, which can discard committed records",
			Evidence: message.Table{{Name: "producer_id", Value: open[i].ProducerID},
				{Name: "first_offset", Value: int64(open[i].First)}}})
	} else if len(open) > 0 && now.Sub(time.UnixMilli(open[0].Time)) > longAge {
		o, code, age := open[0], "long_transaction", fmt.Sprintf("%d minutes", longAge/time.Minute)
		if now.Sub(time.UnixMilli(o.Time)) > maxTimeout+abortTime {
			code, age = "hanging_transaction", "any timeout allows"
		}
		all = append(all, diagnose.Finding{Code: code, Since: time.UnixMilli(o.Time),
			Text: fmt.Sprintf("a Kafka transaction of producer %d has been open for longer than %s, "+
				"so consumers cannot read from offset %d on", o.ProducerID, age, o.First),
			Fix: "run `leveret streams list_kafka_transactions` in the stream's virtual host. If the state is Ongoing, " +
				"check its producer. If it is Unknown, start a majority of the nodes. If it is Hanging, run " +
				"`leveret streams abort_kafka_transaction --stream NAME --producer-id ID`; " +
				"this discards the transaction's records in that stream",
			Evidence: message.Table{{Name: "producer_id", Value: o.ProducerID},
				{Name: "first_offset", Value: int64(o.First)}}})
	}
	if aborts >= manyAborts {
		all = append(all, diagnose.Finding{Code: "aborted_transactions",
			Text: fmt.Sprintf("the stream stores %d aborted Kafka transactions, and refuses new transactions at %d",
				aborts, streams.MaxAborts),
			Fix: "find out why the producers abort, and remove the oldest records with a shorter retention or with " +
				"DeleteRecords; this also deletes the committed records among them",
			Evidence: message.Table{{Name: "aborts", Value: int64(aborts)},
				{Name: "limit", Value: int64(streams.MaxAborts)}}})
	}
	return all
}
