package upgrade

import (
	"log/slog"

	"github.com/leveretmq/leveret/broker/meta"
)

// WarnAboutIDs logs the queues whose log records cannot always be distinguished from those of another queue; see
// meta.HasMarkerBits. No migration can help, because the ID is in each record.
func WarnAboutIDs(state *meta.State, logger *slog.Logger) {
	for _, q := range state.Queues {
		if meta.HasMarkerBits(q.ID) {
			logger.Warn("an earlier build gave this queue an invalid id, so a restart can redeliver or lose its messages; "+
				"drain the queue, delete it and declare it again",
				"vhost", q.VHost, "queue", q.Name)
		}
	}
}
