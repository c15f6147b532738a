package broker

import (
	"sync/atomic"

	"github.com/leveretmq/leveret/internal/quota"
)

// MemoryBudgets limits the memory that the node holds on behalf of clients that are not making
// progress. Each budget counts bytes over all connections.
//
// A memory alarm blocks clients, so memory held for blocked clients must not keep the alarm raised.
// Each budget is therefore a fraction of the memory watermark. A client that exceeds a budget is
// slowed down or refused as described below, and the node never depends on that client to free
// memory.
type MemoryBudgets struct {
	// PartialBodies counts partly received messages. Over the limit, all readers but one wait.
	PartialBodies Budget
	// BlockedPublishes counts publishes that an alarm has blocked. Over the limit, a reader waits
	// from its first blocked publish. It also counts the frames that wait for an earlier request.
	BlockedPublishes Budget
	// Output counts data that clients have not read. Over the limit, consumers get only a little
	// more.
	Output Budget
	// Transactions counts uncommitted publishes. Over the limit, a publish fails along with its
	// transaction.
	Transactions Budget
	// Retained counts the retained MQTT messages that were read for new subscriptions. Over the limit,
	// they are read in small pages.
	Retained Budget
	// Unconfirmed counts what stream protocol and Kafka clients have published, until it is stored. Over the
	// limit, a reader waits for its own publishes.
	Unconfirmed Budget
	// Links counts the messages that links have received and not forwarded. Over the limit, each link takes only
	// a few at a time.
	Links Budget
	// HTTPBodies limits the request bodies that the HTTP API decodes. Over the limit, large requests wait.
	HTTPBodies Budget
	// QoS0 counts the messages in flight to MQTT's qos0 queues on other nodes. Over its fixed limits, they are dropped.
	QoS0 QoS0Budgets
	// Quotas counts and limits the state that outlives connections, for each virtual host.
	Quotas *quota.Ledger
}

// countDefinition implements meta.State.OnSize. MQTT clients create queues and bindings without knowing, and cannot
// list them, so only those have a limit.
func (budgets *MemoryBudgets) countDefinition(vhost, name string, queues, bytes int) {
	kind := quota.Definitions
	if hasMQTTName(name) {
		kind, bytes = quota.MQTTSubscriptions, bytes+queues*idleQueueBytes
	}
	budgets.Quotas.Add(kind, vhost, int64(bytes))
}

// Budget is one of the MemoryBudgets: a byte count with a limit.
type Budget struct{ limit, used atomic.Int64 }

// Add adds n bytes to the count. n may be negative.
func (b *Budget) Add(n int) { b.used.Add(int64(n)) }

// Resize records that one client's bytes have changed from before to after. It counts them in steps of TightLimit, so
// that small changes do not touch the shared counter.
func (b *Budget) Resize(before, after int) {
	if n := after&^(TightLimit-1) - before&^(TightLimit-1); n != 0 {
		b.Add(n)
	}
}

// Limit returns the limit in bytes. 0 means no limit.
func (b *Budget) Limit() int64 { return b.limit.Load() }

// Exhausted reports whether the limit is reached.
func (b *Budget) Exhausted() bool {
	limit := b.limit.Load()
	return limit > 0 && b.used.Load() >= limit
}

// TightLimit is how many bytes a client may buffer while a budget is exhausted, so that it still makes progress.
const TightLimit = 16 << 10

// PerClient returns normal, or TightLimit if the budget is exhausted.
func (b *Budget) PerClient(normal int) int {
	if b.Exhausted() {
		return TightLimit
	}
	return normal
}

// SetWatermark derives the limits of the budgets from a memory watermark in bytes. 0 means no
// limits.
func (budgets *MemoryBudgets) SetWatermark(watermark int64) {
	budgets.SetBufferLimits(watermark)
	budgets.Quotas.SetWatermark(watermark)
}

// SetBufferLimits is SetWatermark without the totals of Quotas.
func (budgets *MemoryBudgets) SetBufferLimits(watermark int64) {
	divisors := map[*Budget]int64{
		&budgets.PartialBodies:    8,
		&budgets.BlockedPublishes: 8,
		&budgets.Output:           8,
		&budgets.Transactions:     4,
		&budgets.Retained:         16,
		&budgets.Unconfirmed:      16,
		&budgets.HTTPBodies:       4,
		&budgets.Links:            16,
	}
	for budget, divisor := range divisors {
		budget.limit.Store((watermark + divisor - 1) / divisor)
	}
}

// SetTransientBodyLimit limits the total size, in bytes, of the transient message bodies in memory.
// Bodies beyond the limit are written to the log. With 0, only the per-queue limits apply.
func (b *Broker) SetTransientBodyLimit(limit int64) { b.memory.SetLimit(limit) }
