package queue

// Kind identifies a command of the state machine.
type Kind uint8

// Command kinds. The exported ones settle deliveries.
//
// Each comment lists the command fields that the kind reads in addition to Now, then what it does,
// then (after "sets") the effects specific to it. "IDs" are a consumer's delivery IDs and "seqs"
// are sequence numbers, both given as the inclusive range [From, To].
const (
	// Publishing and settling.

	doEnqueue       Kind = iota + 1 // Loc, Size, Meta, TTL, Key, Work, From: publishes; sets Seq, Refused, Duplicate
	Settle                          // Slot, IDs: acknowledges
	Discard                         // Slot, IDs: rejects without requeue
	Requeue                         // Slot, IDs: requeues for basic.recover
	Nack                            // Slot, IDs: requeues for basic.nack
	Reject                          // Slot, IDs: requeues for basic.reject
	Return                          // Slot, IDs: like Nack, but never counts towards the delivery limit
	Park                            // Slot, IDs: like Discard, but parks what that would drop
	doSettleRevoked                 // Slot, IDs: settles deliveries that a consumer timeout has revoked

	// Consumers and getters.

	doAttach        // Consumer: adds a consumer or getter; sets Slot, Refused
	doOpen          // Slot, More: the consumer was started, or its sink or channel has capacity again
	doBlock         // Slot: the sink is full
	doSent          // Slot, To, NoAck: the sink accepted the next To deliveries
	doSentDirect    // Slot, To: the sink accepted To direct deliveries; see deliver_direct.go
	doCheckout      // Slot: assigns the head to a basic.get; sets Seq, ID, Refused
	doDetach        // Slot: stops deliveries and requeues unsent messages
	doRelease       // Slot, More, To (see finishClaims): detaches, requeues everything and frees the slot
	doClaim         // Slot, From, To, Size: moves message To from slot Size to delivery ID From; sets N
	doSharePrefetch // Slot: the channel now has a prefetch; see consumerSpec.Shared
	doGrant         // Slot, To: sets the limit of the link credit, and requeues unsent messages beyond it
	doEndDrain      // Slot: takes away the remaining link credit; the consumer has no unsent messages
	doPause         // Pause: pauses or resumes the queue; a positive TTL is the duration of the pause

	// Other ways for messages to leave. doPurge and doDrop set Seq and More for their next step.

	doPurge          // From: removes ready and waiting messages from there, examining at most maxPurgeStep
	doDrop           // From: like doPurge for messages in any status; used to delete the queue
	doMove           // From, To (a Removal): removes a ready or waiting message; sets Seq, or 0 if it is neither
	doReserve        // From: reserves a ready message for a move; sets Seq, or 0 if it is not ready
	doReserveDelayed // From: like doReserve for a message that is scheduled or waits for a retry
	doUnreserve      // From: ends a reservation
	doDeadLettered   // From, To (a Removal): removes a message whose dead letter was accepted or dropped
	doWithhold       // From: sets aside an unsent message that cannot be read from disk
	doCancel         // From, More: removes a message that is ready, scheduled or waits for a retry; sets N
	doCancelUnsent   // From, More: like doCancel for a message that is assigned but unsent; also sets Slot
	doMarkCancelled  // From, More: cancels an unacknowledged message unless it gets acknowledged; sets N
	doCancelled      // To: removes the cancellation requests up to this sequence number
	doReplace        // From, More: removes a scheduled message without a trace; a doEnqueue of its copy follows
	doRetryNow       // From: ends the delay of a message that waits for a retry
	doCopied         // To: removes finished messages up to the one with this sequence number
	doNotCopied      // To: like doCopied for messages that get no copy
	doGiveUpCopies   // To: like doNotCopied, but parks the failed messages
	doResumeCopies   // To: makes up to that many of those wait for their copies again

	// Parked messages; see state_parked.go.

	doPark        // From, To (a deadLetterReason), Size (a ParkReason), Meta (Task.missed), Kept: parks a message
	doRetryParked // requests a sweep
	doSweepParked // To: continues the running sweep with at most that many messages
	doEvictParked // To: drops limited messages until they have at most that many bytes

	// Annotations; see batch_annotate.go.

	doAnnotate     // only an operation of a Batch
	doRequestDelay // From, TTL: the next requeue of this unacknowledged message is delayed until Now+TTL

	// Time and settings.

	doTick          // runs timed work; sets QueueExpired, TimedOut
	doCheckTimeouts // starts the periodic consumer timeout checks
	doTouch         // restarts the x-expires timer after a redeclare
	doRecover       // builds the ready order from the restored messages
	doConfigure     // Config: replaces the config and restarts the x-expires timer

	// Streams only.

	doRead // Slot, To: the reader's next To deliveries were sent
)

// The From of a doEnqueue is a set of these flags; see state.overflows.
const (
	fromThisQueue = 1 << iota // the queue has dead-lettered the message before
	fromLastCopy              // the source keeps no copy, so a refusal loses the message
	fromReplaced              // it takes the room of a message that doReplace has removed, so no limit refuses it
)

// command is the input to state.Apply. The meaning of each field depends on Kind.
type command struct {
	Kind        Kind
	NoAck       bool
	AutoSettled bool // for doSent; see ConsumerOptions.AutoSettled
	Pause       bool
	More        bool   // a related command follows, so do not dispatch yet
	Kept        bool   // doEnqueue: see Message.Kept; doPark: some target has accepted the dead letter
	Meta        uint32 // for the new entry: metaPersistent, the priority and headMeta
	Slot        uint32
	Size        uint32
	Now         int64 // nanoseconds since the queue's epoch
	Wall        int64 // the same instant in Unix nanoseconds; needed only with a work state
	From        uint64
	To          uint64
	Loc         uint64
	TTL         int64       // message TTL in nanoseconds; negative means none
	Key         *dedupKey   // nil if the message has no key or the queue does not deduplicate
	Work        *workKeySet // nil if the queue has no work queue settings
	// Consumer describes the consumer that doAttach adds. If it is nil, doAttach adds a getter.
	Consumer *consumerSpec
	Config   *config
}

// dedupKey is the deduplication key of a message.
type dedupKey struct {
	Value       string
	Other       string // for a transient message, the second key that makes it a duplicate; see Queue.newDedupKey
	Republished bool   // see Message.Republished
}

// consumerSpec holds the consumer options that the state machine needs.
type consumerSpec struct {
	Receiver  *receiver
	Prefetch  int // 0 means unlimited
	Priority  int32
	NoAck     bool
	Exclusive bool
	Shared    bool   // the channel also has a prefetch; call state.admit before each message
	Credit    bool   // link credit replaces the prefetch
	Timeout   *int64 // consumer timeout in nanoseconds; 0 means none, nil the queue's

	Forwarding bool // see ForwardingArgument
}

// removedMessage describes a message that was permanently removed from the queue.
type removedMessage struct {
	Seq  uint64
	Loc  uint64
	Size uint32
	Meta uint32
}

// deadLetterReason is the reason why a message was dead-lettered.
type deadLetterReason uint8

// Dead-letter reasons.
const (
	reasonRejected deadLetterReason = iota + 1
	reasonExpired
	reasonMaxLength
	reasonDeliveryLimit
)

// String returns the reason as RabbitMQ writes it to the x-death header.
func (r deadLetterReason) String() string {
	return [...]string{reasonRejected: "rejected", reasonExpired: "expired", reasonMaxLength: "maxlen",
		reasonDeliveryLimit: "delivery_limit"}[r]
}

// deadLetter identifies a message that must be published to the dead-letter exchange.
type deadLetter struct {
	Seq     uint64
	Reason  deadLetterReason
	isRetry bool // an earlier attempt failed and has already been counted
}

// effects reports the results of a command and the work that it leaves to the caller of Apply. The
// caller reuses one value, which Apply resets first.
type effects struct {
	Seq          uint64
	ID           uint64
	Slot         uint32
	N            int  // doPurge: messages removed; doClaim: 1 if claimed
	Evicted      int  // parked messages that have given way to a limit in bytes
	Duplicate    bool // doEnqueue: refused as a duplicate of Seq, which may already be removed
	Refused      bool // doAttach: the queue is in exclusive use; doEnqueue: it is full, or see Duplicate
	AutoDelete   bool // the last consumer of an auto-delete queue left
	QueueExpired bool // the x-expires timer ran out
	More         bool // the step limit was reached; apply doTick, or repeat the command from Seq

	ActiveChanged bool // another consumer may have become the single active consumer
	Overflowed    bool // the length limit refused or displaced a message

	Touched     []uint32         // slots of the consumers that have new messages to send
	Removed     []removedMessage // messages whose contents must be freed
	DeadLetters []deadLetter     // messages that the broker must dead-letter
	Requeued    []uint64         // messages whose requeue must be logged
	Finished    []uint64         // messages whose result must be logged; see state_history.go
	Parked      []uint64         // messages whose parking must be logged, with the present time if it has none
	TimedOut    []uint32         // slots of the consumers that exceeded their timeout
}

func (fx *effects) reset() {
	fx.Seq, fx.ID, fx.Slot, fx.N = 0, 0, 0, 0
	fx.Refused, fx.Duplicate, fx.AutoDelete, fx.QueueExpired, fx.More = false, false, false, false, false
	fx.Touched, fx.Removed, fx.DeadLetters = fx.Touched[:0], fx.Removed[:0], fx.DeadLetters[:0]
	fx.Requeued, fx.TimedOut, fx.Finished = fx.Requeued[:0], fx.TimedOut[:0], fx.Finished[:0]
	fx.ActiveChanged, fx.Overflowed, fx.Parked, fx.Evicted = false, false, fx.Parked[:0], 0
}

// hasRare reports whether there are effects for the caller other than Removed and Touched.
func (fx *effects) hasRare() bool {
	return len(fx.DeadLetters)|len(fx.Requeued)|len(fx.TimedOut)|len(fx.Finished)|len(fx.Parked)|fx.Evicted != 0 ||
		fx.AutoDelete || fx.QueueExpired || fx.ActiveChanged || fx.Overflowed
}

// touch records that the consumer in slot has something to send.
func (fx *effects) touch(slot uint32) {
	if n := len(fx.Touched); n == 0 || fx.Touched[n-1] != slot {
		fx.Touched = append(fx.Touched, slot)
	}
}
