package mgmt

import (
	"slices"
	"time"

	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/mgmt/diagnose"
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
	about := func(code string, o streams.Outcome) diagnose.Finding {
		return diagnose.New(code, "producer_id", o.ProducerID, "first_offset", o.First)
	}
	if i := slices.IndexFunc(open, func(o streams.Outcome) bool { return o.State == streams.Lost }); i >= 0 {
		all = append(all, about("hanging_transaction", open[i]).As("lost"))
	} else if len(open) > 0 && now.Sub(time.UnixMilli(open[0].Time)) > longAge {
		code, since := "long_transaction", time.UnixMilli(open[0].Time)
		if now.Sub(since) > maxTimeout+abortTime {
			code = "hanging_transaction"
		}
		all = append(all, about(code, open[0]).StartedAt(since))
	}
	if aborts >= manyAborts {
		all = append(all, diagnose.New("aborted_transactions", "aborts", aborts, "limit", streams.MaxAborts))
	}
	return all
}
