// The texts for findings, and for the states of queues and nodes.
import { formatCount, formatDuration, formatList, formatRate, formatRateLimit, formatSize, pluralize } from './format.js'

/**
 * @typedef {{
 *   name: string,
 *   in?: number,
 *   out?: number,
 *   ready?: number,
 *   severity?: string,
 *   code?: string,
 *   state?: string,
 *   type?: string,
 *   consumers?: number,
 *   node?: string,
 *   availability?: string,
 *   replicas?: number,
 * }} Row
 */
/**
 * title is the status label. headline and advice appear on a queue's page. describe and action supply the text and the
 * button of a row on the overview. With hasDetail, the queue's page shows the text of describe too. With inSummary, it
 * shows a banner only if the finding is the queue's status, because its work queue summary has the same facts.
 * @typedef {{
 *   title: string,
 *   headline: string,
 *   advice: string,
 *   describe: (e: Record<string, any>) => string | null,
 *   action: string,
 *   hasDetail?: boolean,
 *   inSummary?: boolean,
 * }} FindingText
 */

const readyMessages = (/** @type {number} */ n) => pluralize(n, 'ready message')
const consumerNames = (/** @type {Record<string, any>} */ e) =>
	e.consumers?.length ? formatList(e.consumers, 2) : 'The consumer'
const estimatedWait = (/** @type {Record<string, any>} */ e) =>
	`Estimated wait: ${formatDuration((e.ready / e.out) * 1000)} (${formatRate(e.in)}/s in, ${formatRate(e.out)}` +
	'/s out).'

/** @param {Record<string, any>} e */
const describeDelivery = e =>
	e.age_ms === undefined
		? ''
		: ` The oldest delivery has been unacknowledged for ${formatDuration(e.age_ms)}; ` +
			(e.timeout_ms
				? `the consumer timeout is ${formatDuration(e.timeout_ms)}.`
				: 'there is no consumer timeout.')
/** @param {Record<string, any>} e */
const describeOnline = e =>
	`${e.replicas_online} of ${pluralize(e.replicas, 'replica')} online.` +
	(e.offline?.length ? ` Down: ${formatList(e.offline)}.` : '') +
	(e.syncing?.length ? ` Synchronizing: ${formatList(e.syncing)}.` : '')

/**
 * Returns the texts for a finding about the archive. The server's text names the store, the stream and the error.
 * @param {string} title
 * @returns {FindingText}
 */
const archiveText = title => ({
	title,
	headline: `${title}.`,
	advice: 'Run leveret doctor for the fix.',
	action: 'View node',
	describe: () => null,
})

/**
 * Returns the texts for a finding about shovels or federation. The server's text names the link and the cause.
 * @param {string} title
 * @returns {FindingText}
 */
const linkText = title => ({ ...archiveText(title), action: 'View links' })

/**
 * Returns the texts for a finding that the work queue summary on a queue's page reports.
 * @param {string} title
 * @returns {FindingText}
 */
const summaryText = title => ({
	title,
	headline: `${title}.`,
	advice: '',
	action: '',
	inSummary: true,
	describe: () => null,
})

/** Explains each reason for which a message is parked. */
export const parkedReasons = /** @type {Record<string, string>} */ ({
	unroutable: 'no exchange or binding matches',
	target_full: 'a target queue is full',
	cycle: 'dead-lettering would form a cycle',
	unreadable: 'the properties are corrupt',
	target_down: 'the node of a target queue is unreachable',
	delivery_limit: 'the default delivery limit was exceeded',
	undeliverable: 'MQTT forbids the delivery',
	history_unavailable: 'the history stream has no copy',
	invalid_due_time: 'the due time is invalid',
})

/** @type {Record<string, FindingText>} */
export const findingTexts = {
	alarm: {
		title: 'Publishers blocked',
		headline: 'A resource alarm is blocking publishers.',
		advice: 'Free memory or disk space. Consumers are not blocked.',
		action: 'View node',
		describe: e =>
			e.alarm === 'memory'
				? `Memory alarm: ${formatSize(e.mem_used)} used, high watermark ${formatSize(e.mem_limit)}.` +
					(e.largest ? ` Largest part: ${formatSize(e.largest.bytes)} for ${e.largest.description}.` : '')
				: `Disk alarm: ${formatSize(e.disk_free)} free, limit ${formatSize(e.disk_free_limit)}.`,
	},
	slow_consumer: {
		title: 'Slow consumer',
		headline: 'A consumer is slow to acknowledge a message.',
		action: 'View consumer',
		hasDetail: true,
		advice:
			'If the job needs this long, raise the consumer timeout. If the consumer is hung, close its connection; ' +
			'its unacknowledged messages are then requeued, and their jobs run again.',
		describe: e =>
			`${consumerNames(e)} has ${pluralize(e.held ?? e.unacked, 'unacknowledged message')}; ` +
			`${formatCount(e.ready)} ready.${describeDelivery(e)}`,
	},
	under_replicated: {
		title: 'Degraded',
		headline: 'The queue works, but some of its replicas are missing.',
		advice: 'Start the nodes that are down. The queue becomes unavailable if it loses its majority.',
		action: 'View queue',
		hasDetail: true,
		describe: describeOnline,
	},
	node_down: {
		title: 'Node down',
		headline: 'The queue is not replicated, and its node is down.',
		advice: 'Start the node.',
		action: '',
		describe: e => `${e.node} is down.`,
	},
	no_quorum: {
		title: 'No quorum',
		headline: 'A majority of the queue’s replicas is down or unreachable.',
		advice: 'Start the nodes that are down, or fix the network.',
		action: 'View queue',
		hasDetail: true,
		describe: describeOnline,
	},
	consumer_socket_stalled: {
		title: 'Consumer stalled',
		headline: 'A consumer is not reading from its connection.',
		action: 'Close connection…',
		advice: 'Check the client and its network. If it is hung, close its connection to requeue its messages.',
		describe: e => `${consumerNames(e)} is not reading from its connection.`,
	},
	no_consumers: {
		title: 'No consumers',
		headline: 'This queue has no consumers.',
		advice: 'Start a consumer, or move the messages.',
		action: 'View messages',
		describe: e =>
			e.in ? `${readyMessages(e.ready)}, ${formatRate(e.in)}/s incoming.` : `${readyMessages(e.ready)}.`,
	},
	overflow_rejecting: {
		title: 'Full, rejecting',
		headline: 'The queue is full and rejects new messages.',
		advice: 'Add consumers, or raise max-length or max-length-bytes.',
		action: 'View messages',
		describe: e => `${readyMessages(e.ready)}; new messages are rejected.`,
	},
	requeue_loop: {
		title: 'Redelivery loop',
		headline: 'Consumers keep requeueing the same messages.',
		advice: 'Check for a poison message, and set a delivery limit.',
		action: 'View messages',
		describe: () => 'Consumers keep requeueing the same messages.',
	},
	dead_letter_undeliverable: {
		title: 'Dead-lettering fails',
		headline: 'Dead letters from this queue do not reach any queue.',
		advice: 'Bind a queue to the dead-letter exchange.',
		action: 'Bind queue',
		describe: e =>
			`No queue accepts messages from the dead-letter exchange${e.exchange ? ` “${e.exchange}”` : ''}.`,
	},
	dead_letters: {
		title: 'Dead letters',
		headline: 'These messages were dead-lettered.',
		advice: 'Check the reason, fix the cause, then redrive them.',
		action: 'Redrive',
		describe: e =>
			`${pluralize(e.ready, 'dead-lettered message')}` +
			(e.from?.length > 1 ? ` from ${formatList(e.from, 2)}` : e.from?.length ? ` from ${e.from[0]}` : '') +
			(e.from?.length && e.sampled < e.ready ? ` (sources of the oldest ${formatCount(e.sampled)}).` : '.'),
	},
	prefetch_full: {
		title: 'Backlog',
		headline: 'Every consumer has reached its prefetch limit.',
		advice: 'Add consumers, acknowledge sooner, or raise the prefetch limit.',
		action: 'View consumers',
		describe: e =>
			e.out ? estimatedWait(e) : `${readyMessages(e.ready)}; every consumer has reached its prefetch limit.`,
	},
	no_link_credit: {
		title: 'Backlog',
		headline: 'The AMQP 1.0 consumers have no link credit.',
		advice: 'Check whether the clients are paused or busy, grant more link credit, or add consumers.',
		action: 'View consumers',
		describe: e => (e.out ? estimatedWait(e) : `${readyMessages(e.ready)}; the consumers have no link credit.`),
	},
	sac_active_full: {
		title: 'Backlog',
		headline: 'The single active consumer cannot accept more messages.',
		advice: 'Speed it up. The other consumers are on standby.',
		action: 'View consumers',
		describe: e =>
			e.out ? estimatedWait(e) : `${readyMessages(e.ready)}; the active consumer cannot accept more.`,
	},
	overflow_dropping: {
		title: 'Full, dropping',
		headline: 'The queue is full and drops its oldest messages.',
		advice: 'Add consumers, or raise max-length or max-length-bytes.',
		action: 'View messages',
		describe: e =>
			`${readyMessages(e.ready)}${e.in ? `, ${formatRate(e.in)}/s incoming` : ''}; new messages displace ` +
			'the oldest.',
	},
	parked_messages: {
		title: 'Parked messages',
		headline: 'Messages are parked.',
		advice: 'Fix the cause, then redrive or delete the messages that stay parked.',
		action: 'View messages',
		hasDetail: true,
		describe: e => `${pluralize(e.parked, 'parked message')}: ${parkedReasons[e.reason] ?? e.reason}.`,
	},
	idle_backlog: {
		title: 'Idle backlog',
		headline: 'No consumer frees the disk space of these messages.',
		advice: 'Delete the messages if you do not need them.',
		action: 'View queues',
		describe: e => `${pluralize(e.messages, 'message')} in ${e.backlog}. To delete them, run ${e.command}`,
	},
	rejects_all: {
		title: 'Rejected messages',
		headline: 'A consumer is rejecting every message.',
		advice: 'Check the consumer’s log for the cause.',
		action: 'View consumers',
		describe: e => `${consumerNames(e)} has rejected its last ${pluralize(e.rejected ?? 20, 'message')}.`,
	},
	in_flight_limit: {
		title: 'Throttled',
		headline: 'The queue has reached its concurrency limit.',
		advice: 'If the wait is too long, acknowledge sooner or raise max-in-flight. More consumers do not help.',
		action: 'View queue',
		inSummary: true,
		describe: e => `${readyMessages(e.ready)}; the concurrency limit is ${formatCount(e.limit)}.`,
	},
	rate_limit: {
		title: 'Throttled',
		headline: 'The queue has reached its rate limit.',
		advice: 'If the wait is too long, raise delivery-rate. More consumers do not help.',
		action: 'View queue',
		inSummary: true,
		describe: e => `${readyMessages(e.ready)}; the rate limit is ${formatRateLimit(e.limit, e.period_ms)}.`,
	},
	group_backlog: {
		title: 'Groups blocked',
		headline: 'Ordered groups are waiting for the backlog.',
		advice: 'Let consumers finish the backlog. Check for old messages that are unacknowledged or keep being retried.',
		action: 'View queue',
		hasDetail: true,
		describe: e => `${pluralize(e.backlog, 'message')} from before the group settings must be settled first.`,
	},
	no_ack_consumer: {
		title: 'Auto-ack consumer',
		headline: 'A consumer uses automatic acknowledgement.',
		advice:
			'Concurrency limits and group order do not apply to its processing. Use manual acknowledgement, and ' +
			'acknowledge each message after processing it.',
		action: 'View consumers',
		describe: e => `${consumerNames(e)}: automatic acknowledgement bypasses concurrency limits and group order.`,
	},
	history_stream_missing: {
		title: 'No history stream',
		headline: 'Finished messages are not recorded.',
		advice: 'Declare a stream with this name, or remove the setting history-stream.',
		action: 'View queue',
		hasDetail: true,
		describe: e => `The history stream ${e.stream} does not exist.`,
	},
	cancellation_missed: {
		title: 'Cancellation missed',
		headline: 'A cancelled task may still run.',
		advice: 'Use cancel_message --held, or revoke it in Celery.',
		action: 'View queue',
		describe: e => `A cancelled task in ${e.queue} may still run.`,
	},
	unroutable: {
		title: 'Unroutable',
		headline: 'Messages match no binding.',
		advice: 'Bind a queue, or set an alternate exchange.',
		action: 'Bind queue',
		describe: e =>
			`${pluralize(e.count ?? 1, 'message')}${e.routing_key ? ` with routing key ${e.routing_key}` : ''} ` +
			'matched no binding.',
	},
	guest: {
		title: 'Default password',
		headline: 'The user guest has the default password.',
		advice: 'Change the password.',
		action: 'Change password',
		describe: () => 'guest has the default password and can log in from other hosts.',
	},
	missing_protection: {
		title: 'Setting has no effect',
		headline: 'A queue lacks a protection that it asks for.',
		advice: 'Change the policy or the queue argument.',
		action: 'View policies',
		describe: e => `${e.key} has no effect on ${e.queue}${e.queues > 1 ? ` and ${e.queues - 1} more` : ''}.`,
	},
	spring_user_queues: {
		title: 'Unused Spring user queues',
		headline: 'Spring has left user queues behind.',
		advice: 'Add a policy with the key expires. leveret doctor prints the command.',
		action: 'View policies',
		describe: () => null, // the server's text names the queues
	},
	configuration_error: {
		title: 'Setting not in effect',
		headline: 'A node runs without a configured setting.',
		advice: 'Run leveret doctor for the fix.',
		action: 'View node',
		describe: () => null, // the server's text names the setting
	},
	testing_mode: {
		title: 'Testing mode',
		headline: 'The node is in testing mode.',
		advice: 'Unless this is a test broker, restart the node without --testing and LEVERET_TESTING.',
		action: 'View node',
		describe: () => 'Fault rules can discard messages and drop connections. Do not use this node in production.',
	},
	kafka_compaction: {
		title: 'Topic not compacted',
		headline: 'A Kafka topic from an earlier release is not compacted yet.',
		advice: 'Set cleanup.policy again with leveret streams set_topic_config. Compaction deletes all but the latest record of each key.',
		action: 'View exchange',
		describe: () => null, // the server's text names the topics
	},
	partition_lost: { ...archiveText('Partition lost'), action: 'View bindings' },
	partition_unbound: { ...archiveText('Partition unbound'), action: 'View bindings' },
	partition_misnumbered: { ...archiveText('Partitions misnumbered'), action: 'View bindings' },
	subscriber_offline: {
		title: 'Subscriber offline',
		headline: 'Messages are waiting for a subscriber that is offline.',
		advice: 'It receives them when it reconnects.',
		action: 'View messages',
		describe: e => `${readyMessages(e.ready)}.`,
	},
	delay_queue: {
		title: 'Delay queue',
		headline: 'Messages are waiting for their TTL.',
		advice: 'They then move to another queue.',
		action: 'View messages',
		describe: e => `${readyMessages(e.ready)}.`,
	},
	kafka_listener: {
		title: 'No Kafka listener',
		headline: 'Kafka clients cannot reach the leader of some partitions.',
		advice: 'Enable the plugin leveret_kafka on every node.',
		action: 'View nodes',
		describe: () => null, // the server's text names the node
	},
	kafka_address: {
		title: 'Unusable Kafka address',
		headline: 'Kafka clients cannot use an advertised address.',
		advice: 'Run leveret doctor for the fix.',
		action: 'View nodes',
		describe: () => null, // the server's text names the address
	},
	link_failed: linkText('Link failing'),
	link_blocked: linkText('Link blocked'),
	link_stopped: linkText('Link stopped'),
	link_waiting: linkText('Link not running'),
	links_suspended: linkText('Links suspended'),
	link_paused: linkText('Link paused'),
	federation_policy: { ...linkText('Policy federates nothing'), action: 'View policies' },
	schedule_ambiguous: { ...archiveText('Schedule ambiguous'), action: 'View schedules' },
	schedule_blocked: { ...archiveText('Schedule blocked'), action: 'View schedules' },
	hanging_transaction: { ...archiveText('Hanging transaction'), action: 'View transactions' },
	long_transaction: { ...archiveText('Long transaction'), action: 'View transactions' },
	aborted_transactions: { ...archiveText('Many aborted transactions'), action: 'View stream' },
	archive_access_denied: archiveText('Archive access denied'),
	archive_bucket_not_found: archiveText('Archive bucket missing'),
	archive_throttled: archiveText('Archive throttled'),
	archive_unreachable: archiveText('Archive unreachable'),
	archive_object_corrupt: archiveText('Archive object corrupt'),
	archive_object_not_found: archiveText('Archive object missing'),
	archive_not_configured: archiveText('Unknown object store'),
	archive_failed: archiveText('Archive error'),
	archive_object_in_cold_storage: archiveText('Archive object in cold storage'),
	archive_export_gap: archiveText('Export incomplete'),
	archive_stream_full: archiveText('Stream full'),
	archive_policy_removed: archiveText('Archive policy removed'),
	archive_limited_by_argument: archiveText('Archive limited by an argument'),
	archive_backlog: archiveText('Archive backlog'),
	archive_read_only: archiveText('Archive read-only'),
	stream_messages_lost: { ...archiveText('Stream messages lost'), headline: 'Consumers wait at lost messages.' },
	compaction_stuck: archiveText('Compaction stuck'),
	compaction_archived: archiveText('Archived stream not compacted'),
	compaction_inactive: archiveText('Compaction inactive'),
	certificate: {
		title: 'Certificate expiry',
		headline: 'A TLS certificate expires soon.',
		advice: 'Replace it before clients reject it.',
		action: 'View node',
		describe: e => `The certificate on port ${e.port} expires in ${formatDuration(e.ends_at - Date.now())}.`,
	},
	state_limit: {
		title: 'Memory share low',
		headline: 'A virtual host is near its share of the memory for one kind of state.',
		advice: 'Delete unused state, or raise the memory high watermark. Clients are refused at the limit.',
		action: 'View node',
		describe: e => `${formatSize(e.bytes)} of ${formatSize(e.limit)} used for ${e.description}.`,
	},
	disk_stalled: {
		title: 'Disk stalled',
		headline: 'The disk is stalled or very slow.',
		advice: 'Check the volume and its I/O limits.',
		action: 'View node',
		describe: e => `fsync takes ${formatDuration(e.sync_time_ms)}.`,
	},
	nodes_away: {
		title: 'Nodes down',
		headline: 'Some cluster nodes are down or unreachable.',
		advice: 'Start the nodes, or check their logs.',
		action: 'View nodes',
		describe: e =>
			`${formatList(e.nodes)} ${e.nodes.length === 1 ? 'is' : 'are'} down` +
			(e.queues ? `; ${pluralize(e.queues, 'queue')} unavailable` : '') +
			'.' +
			(e.has_majority ? '' : ' Without a majority of nodes, nothing can be declared or changed.'),
	},
	awaiting_replicas: {
		title: 'Queues with one copy',
		headline: 'Some durable queues do not have their replicas yet.',
		advice: 'Run leveret doctor for the fix.',
		action: 'View node',
		describe: () => null,
	},
	upgrade_pending: {
		title: 'Upgrade not finished',
		headline: 'The cluster version waits for some nodes.',
		advice: 'Upgrade and start them.',
		action: 'View nodes',
		describe: e => `The cluster version waits for ${formatList(e.nodes)} to be upgraded and started.`,
	},
	zone_has_majority: {
		title: 'Critical zone',
		headline: 'The loss of one zone would cost a quorum.',
		advice: 'Wait for the automatic repair, or run leveret queues spread_replicas.',
		action: 'View nodes',
		describe: () => null,
	},
	zone_tag_missing: {
		title: 'Zone not set',
		headline: 'Some nodes have no zone.',
		advice: 'Set node_tags on these nodes, and restart them.',
		action: 'View nodes',
		describe: e => `The tag ${e.tag} is missing on ${formatList(e.nodes)}.`,
	},
	zone_tag_mismatch: {
		title: 'Placement tags differ',
		headline: 'The nodes disagree about the placement tag.',
		advice: 'Set the same quorum_queue.member_placement_tag on all nodes.',
		action: 'View nodes',
		describe: e => `The cluster uses ${e.tag}, which is not the setting of ${formatList(e.nodes)}.`,
	},
	too_few_zones: {
		title: 'Too few zones',
		headline: 'A quorum needs three zones to survive the loss of any one.',
		advice: 'Add nodes in further zones.',
		action: 'View nodes',
		describe: e => `The tag ${e.tag} has ${pluralize(e.zones, 'zone')}.`,
	},
	paused: {
		title: 'Paused',
		headline: 'The queue is paused.',
		advice: 'It accepts new messages but delivers none until you resume it.',
		action: 'Resume',
		describe: e => `${readyMessages(e.ready)}; delivery is paused.`,
	},
	// The remaining codes appear only on a queue's page.
	scheduled: summaryText('Scheduled messages'),
	groups_blocked: summaryText('Groups blocked'),
	group_full: summaryText('Group full'),
	cancellations_pending: summaryText('Cancellations pending'),
	history_pending: summaryText('History pending'),
	history_dropped: summaryText('History incomplete'),
	long_running_delivery: {
		title: 'Long-running job',
		headline: 'A consumer has not acknowledged a message yet.',
		advice: 'This is normal for a long job.',
		action: '',
		hasDetail: true,
		describe: e => describeDelivery(e).trim(),
	},
	delayed: {
		title: 'Delayed',
		headline: 'Delayed messages are waiting in an exchange.',
		advice: 'They are routed when they are due.',
		action: '',
		describe: () => 'Delayed messages are waiting in an exchange.',
	},
	retry_waiting: {
		title: 'Retry pending',
		headline: 'Requeued messages are waiting for their retry delay.',
		advice: 'They are redelivered when the delay ends.',
		action: '',
		describe: () => 'Requeued messages are waiting for their retry delay.',
	},
	ttl_behind_head: {
		title: 'Expired messages',
		headline: 'Expired messages are queued behind one that has not expired.',
		advice: 'As in RabbitMQ, they are removed when they reach the head of the queue.',
		action: '',
		describe: () => 'Expired messages are queued behind one that has not expired.',
	},
	exclusive_consumer: {
		title: 'Exclusive consumer',
		headline: 'The queue has an exclusive consumer.',
		advice: 'No other consumer can subscribe until it is cancelled.',
		action: '',
		describe: () => 'The queue has an exclusive consumer.',
	},
	lower_priority_waits: {
		title: 'Idle consumers',
		headline: 'Lower-priority consumers are idle.',
		advice: 'They receive messages only when higher-priority consumers reach their prefetch limit.',
		action: '',
		describe: () => 'Lower-priority consumers are idle.',
	},
	priority_starved: {
		title: 'Priority starvation',
		headline: 'Lower-priority messages are waiting behind higher-priority messages.',
		advice: 'Add consumers, or use fewer priorities.',
		action: '',
		describe: () => 'Lower-priority messages are waiting behind higher-priority messages.',
	},
}

/**
 * Reports whether a queue is unavailable.
 * @param {{state?: string, availability?: string}} q
 */
export const isDown = q => q.availability === 'down' || q.state === 'down' || q.state === 'minority'

const isReplicated = (/** @type {Row} */ q) => (q.replicas ?? 0) > 1

/**
 * Returns the severity and label of a queue's state.
 * @param {Row} q
 * @returns {[string, string]}
 */
export function queueStatus(q) {
	if (isDown(q)) return ['bad', isReplicated(q) ? 'No quorum' : q.node ? 'Node down' : 'No leader']
	const finding = q.code && findingTexts[q.code]
	if (finding && q.severity) return [q.severity, finding.title]
	if (q.availability === 'degraded') return ['warn', 'Degraded']
	if (q.state === 'paused') return ['note', 'Paused']
	return q.in || q.out || q.consumers ? ['ok', 'Running'] : ['idle', 'Idle']
}

/**
 * Explains why a queue is unavailable.
 * @param {Row} q
 */
export const downReason = q =>
	q.node && !isReplicated(q)
		? `${q.name} is on node ${q.node}, which is down. The queue is unavailable until that node is back.`
		: `${q.name} has no leader. The queue is unavailable until a majority of its replicas is online.`

/**
 * Returns the severity and label of a node's state.
 * @param {{running: boolean, being_drained: boolean, mem_alarm?: boolean, disk_free_alarm?: boolean}} n
 * @returns {[string, string]}
 */
export const nodeStatus = n =>
	!n.running
		? ['bad', 'Down']
		: n.mem_alarm || n.disk_free_alarm
			? ['bad', 'Publishers blocked']
			: n.being_drained
				? ['note', 'In maintenance']
				: ['ok', 'Running']

/**
 * Reports whether a queue is growing or shrinking. A change below 2% of the incoming rate, or below 0.1/s, counts as
 * noise.
 * @param {{in: number, growth: number}} q
 */
export const hasTrend = q => Math.abs(q.growth) >= Math.max(0.1, q.in / 50)

/**
 * Summarizes a queue's backlog, with the estimated wait of a new message.
 * @param {Row & {growth?: number, unacked?: number}} q
 */
export function describeBacklog(q) {
	const ready = q.ready ?? 0
	const out = q.out ?? 0
	if (isDown(q)) return 'unavailable'
	if (q.type === 'stream') return 'retained for replay'
	if (q.state === 'paused') return 'delivery paused'
	if (!ready) return 'no backlog'
	if (!out) return 'no deliveries'
	const wait = (ready / out) * 1000
	if (!q.in) return `empty in ${formatDuration(wait)}`
	return `estimated wait: ${wait < 1000 ? 'under 1 s' : formatDuration(wait)}`
}
