package endurance

// habit is how short-lived clients use a feature. Only name and visit are required.
type habit struct {
	name    string
	prepare func(*visit)     // creates the objects that all clients share
	visit   func(*visit)     // one client
	drain   func(*visit)     // removes what clients have asked to keep without a time limit; publishes nothing
	left    func(*visit) int // counts what must disappear by itself within a day

	fillsMemory  load // takes at least some hundred kB, unless the node limits that
	fillsDisk    bool // the node stores the bodies of the messages
	systemClock  bool // state is kept for a week, by time.Now instead of the broker's clock
	cost         int  // of a visit, relative to a simple one
	shortCluster bool // a short run also uses three nodes
}

const (
	hour    = 3_600_000 // in milliseconds
	shared  = "shared"  // the name of a habit's long-lived queue, exchange or topic
	second  = "second"  // another one
	classic = "classic"
	quorum  = "quorum"
)

var (
	manyMessages = load{visits: 40, messages: 200, size: 100} // read-only
	longBacklog  = load{visits: 40, messages: 600, size: 1}   // read-only
	manyClients  = load{visits: 400, messages: 1, size: 100}  // read-only
)

var habits = []habit{ // read-only
	// AMQP 0-9-1
	{name: "classic-queue", prepare: queueOf(classic, nil), visit: publish, drain: consume, fillsMemory: longBacklog, fillsDisk: true},
	{name: "quorum-queue", prepare: queueOf(quorum, nil), visit: publish, drain: purge, fillsMemory: longBacklog, fillsDisk: true, shortCluster: true},
	{name: "stream", prepare: expiringStream(shared), visit: publishAndRead, left: stored(shared), fillsDisk: true},
	{name: "transient-messages", prepare: queueOf(classic, nil), visit: publishTransient, drain: consume, fillsMemory: manyMessages, fillsDisk: true},
	{name: "amqp-transactions", prepare: queueOf(quorum, nil), visit: publishInTransaction, drain: consume},
	{name: "temporary-queues", visit: temporaryQueue, cost: 2},
	{name: "expiring-queues", visit: abandonQueue, left: queues, fillsMemory: manyClients, fillsDisk: true, cost: 2},
	{name: "reply-queues", prepare: queueOf(classic, nil), visit: callAndReply},
	{name: "message-ttl", prepare: queueOf(quorum, object{"x-message-ttl": hour}), visit: publish, left: stored(shared), fillsDisk: true},
	{name: "dead-letters", prepare: deadLettering, visit: publishAndReject, drain: purgeSecond, fillsMemory: longBacklog, fillsDisk: true},
	{name: "delayed-exchange", prepare: delayedExchange, visit: publishDelayed, left: delayed, fillsMemory: longBacklog, fillsDisk: true},
	{name: "scheduled-messages", prepare: queueOf(quorum, object{"x-schedule-header": "due"}), visit: publishScheduled, drain: purge, fillsMemory: longBacklog},
	{name: "message-groups", prepare: queueOf(quorum, object{"x-group-by": "header:id", "x-group-rate": 1000}), visit: publish, drain: consume, fillsMemory: manyMessages},
	{name: "deduplicating-queue", prepare: queueOf(quorum, object{"x-message-deduplication": true, "x-deduplication-header": "id", "x-cache-ttl": hour}), visit: publish, drain: consume, fillsMemory: manyMessages},
	{name: "deduplicating-exchange", prepare: deduplicatingExchange, visit: publishToExchange, drain: consume, fillsMemory: manyMessages},
	{name: "task-history", prepare: taskHistory, visit: runTasks, left: stored(second), fillsDisk: true},
	{name: "task-recovery", prepare: taskEvents, visit: recoverTasks, left: stored(second), cost: 3},

	// AMQP 1.0, MQTT, STOMP and the stream protocol
	{name: "amqp10", prepare: queueOf(quorum, nil), visit: useAMQP10, drain: consume, fillsDisk: true},
	{name: "mqtt-sessions", visit: abandonSession, left: queues, fillsMemory: manyClients, fillsDisk: true, cost: 2},
	{name: "mqtt-qos2", prepare: topicQueue, visit: publishQoS2, drain: consume, fillsMemory: load{400, 12, 100}},
	{name: "mqtt-retained", visit: retainForever, drain: deleteRetained, fillsMemory: load{40, 80, 100}, fillsDisk: true},
	{name: "mqtt-retained-expiry", visit: retainForAnHour, left: retained, fillsMemory: load{40, 80, 100}, fillsDisk: true},
	{name: "mqtt-wills", visit: leaveWill, fillsMemory: manyClients},
	{name: "stomp", prepare: queueOf(classic, nil), visit: useSTOMP, drain: consume},
	{name: "stream-protocol", prepare: expiringStream(shared), visit: useStream(false), left: stored(shared), fillsDisk: true},
	{name: "stream-references", prepare: expiringStream(shared), visit: useStream(true), drain: replaceStream, fillsMemory: load{800, 1, 100}},

	// Kafka
	{name: "kafka-producers", prepare: topic(manyPartitions, "retention.ms=3600000"), visit: produceEverywhere, fillsMemory: manyClients, cost: 3},
	{name: "kafka-transactions", prepare: topic(manyPartitions, "retention.ms=3600000"), visit: checkpoint, fillsMemory: manyClients, systemClock: true, cost: 3},
	{name: "kafka-groups", prepare: topic(1, "retention.ms=3600000"), visit: joinNewGroup, systemClock: true, cost: 2},
	{name: "kafka-retention", prepare: topic(1, "retention.ms=3600000", "segment.bytes=16384"), visit: produce, left: stored(shared + "-0"), fillsDisk: true, cost: 2},
	{name: "kafka-compaction", prepare: topic(1, "cleanup.policy=compact", "min.compaction.lag.ms=3600000", "segment.bytes=8388608"), visit: updateKeys, left: outdated, fillsDisk: true, cost: 2, shortCluster: true},
	{name: "kafka-tombstones", prepare: topic(1, "cleanup.policy=compact", "delete.retention.ms=3600000"), visit: createAndDeleteKeys, cost: 2},
	{name: "kafka-topics", visit: temporaryTopic, cost: 4},

	// Administration
	{name: "schedules", prepare: queueOf(classic, nil), visit: temporarySchedule, drain: purge},
	{name: "shovels", prepare: queueOf(classic, nil), visit: temporaryShovel, drain: purge, cost: 4},
	{name: "tenants", visit: temporaryTenant, cost: 4},
	{name: "http-sessions", visit: browse},
	{name: "backups", prepare: expiringStream(shared), visit: backUp, cost: 20},
}
