package txn

import (
	"time"
	"unicode/utf8"

	"github.com/leveretmq/leveret/protocol/kafka/group"
)

// Errors of a Coordinator, besides those of package group.
var (
	ErrID         = group.NewError(42, "a transactional ID must have 1 to 500 bytes of UTF-8")
	ErrOpenLimit  = group.NewError(44, "the virtual host has too many open transactions, or these have too many partitions")
	ErrState      = group.NewError(48, "the transaction is not open, or has the other outcome")
	ErrProducerID = group.NewError(49, "the transactional ID has expired or has another producer ID; initialize the producer")
	ErrTimeout    = group.NewError(50, "transaction.timeout.ms must be from 1 to the node's kafka.transaction_max_timeout")
	ErrBusy       = group.NewError(51, "the transaction is waiting for the leader of a partition; retry")
	ErrFenced     = group.NewError(90, "the transaction has timed out or was aborted, or a newer producer has its transactional ID")
	ErrNotFound   = group.NewError(105, "the transactional ID does not exist")
)

// Limits. docs/reference/limits.md lists them. They keep the stored values within the limits of package stream.
const (
	MaxIDBytes    = 500
	MaxPartitions = 10_000  // of one transaction
	MaxListed     = 100_000 // see Coordinator.List

	// The following limits apply to a virtual host.
	MaxOpen            = 10_000
	MaxTotalPartitions = 100_000

	// DefaultMaxTimeout is the timeout of Flink's transactions.
	DefaultMaxTimeout = time.Hour
	// Retention is how long an unused ID is kept.
	Retention = 7 * 24 * time.Hour
)

// IsValidID reports whether a producer may have the given transactional ID.
func IsValidID(id string) bool { return id != "" && len(id) <= MaxIDBytes && utf8.ValidString(id) }
