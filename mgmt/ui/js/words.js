// What the causes and states are called, and what to do about them.
import { count, counted, duration, names, rate, size } from './format.js'

/** @typedef {{name: string, in?: number, out?: number, ready?: number, severity?: string, code?: string, state?: string, type?: string, consumers?: number, node?: string}} Row */
/**
 * title and advice are said of each thing with the cause; say and act of one on the overview.
 * @typedef {{title: string, lead: string, advice: string, say: (e: Record<string, any>) => string, act: string}} Words
 */

const waits = (/** @type {number} */ n) => `${counted(n, 'message')} ${n === 1 ? 'waits' : 'wait'}`
const who = (/** @type {Record<string, any>} */ e) => e.consumers?.length ? names(e.consumers, 2) : 'The consumer'

/** @type {Record<string, Words>} */
export const causes = {
	alarm: {
		title: 'Publishers wait', lead: 'Publishers have to wait.', advice: 'Make room where the data is. Consumers go on.', act: 'See node',
		say: e => e.alarm === 'memory' ? `The node uses ${size(e.mem_used)} of memory, and may use ${size(e.mem_limit)}.` : `The disk is nearly full: ${size(e.disk_free)} are free, and ${size(e.disk_free_limit)} have to be.`,
	},
	slow_consumer: {
		title: 'Not acknowledged', lead: 'A consumer holds messages and does not answer.', act: 'Close it…',
		advice: 'It has probably stopped working. Close its connection, and others get its messages at once.',
		say: e => `${who(e)} holds ${counted(e.held ?? e.unacked, 'message')} and does not answer; ${count(e.ready)} wait.`,
	},
	consumer_socket_stalled: {
		title: 'Does not read', lead: 'A consumer does not read what it is sent.', act: 'Close it…',
		advice: 'It has probably stopped working. Close its connection, and others get its messages at once.',
		say: e => `${who(e)} does not read what it is sent.`,
	},
	no_consumers: {
		title: 'Nobody consumes', lead: 'Nobody consumes from this queue.', advice: 'Start the program that should read it, or move the messages.', act: 'See messages',
		say: e => e.in ? `${waits(e.ready)}, ${rate(e.in)} a second more come in.` : `${waits(e.ready)}.`,
	},
	overflow_rejecting: {
		title: 'Full, refusing', lead: 'The queue is full, and publishers are refused.', advice: 'Let consumers catch up, or raise the limit.', act: 'See messages',
		say: e => `${waits(e.ready)}, and publishers are refused.`,
	},
	requeue_loop: {
		title: 'Goes round', lead: 'The same messages come back again and again.', advice: 'The program fails on them. Look at one, and set a delivery limit.', act: 'See messages',
		say: () => 'The same messages come back again and again.',
	},
	dead_letter_undeliverable: {
		title: 'Dead letters lost', lead: 'Dead letters of this queue reach nobody.', advice: 'Bind a queue to their exchange.', act: 'Bind a queue',
		say: e => e.exchange ? `They go to ${e.exchange}, which leads nowhere.` : 'Their exchange leads nowhere.',
	},
	dead_letters: {
		title: 'Dead letters', lead: 'These messages were given up.', advice: 'Look why, mend the program, then send them back.', act: 'Redrive',
		say: e => `${counted(e.ready, 'message')} that ${e.from?.length ? names(e.from, 2) : 'other queues'} gave up.`,
	},
	prefetch_full: {
		title: 'Long wait', lead: 'The consumers are behind.', advice: 'Start more of them, or make each one faster.', act: 'See consumers',
		say: e => e.out ? `A new message waits ${duration(e.ready / e.out * 1000)}: ${rate(e.in)} a second come in, ${rate(e.out)} go out.` : `${waits(e.ready)}; the consumers hold as many as they may.`,
	},
	sac_active_full: {
		title: 'Long wait', lead: 'The one active consumer is behind.', advice: 'Make it faster; the others only wait to take its place.', act: 'See consumers',
		say: e => e.out ? `A new message waits ${duration(e.ready / e.out * 1000)}: ${rate(e.in)} a second come in, ${rate(e.out)} go out.` : `${waits(e.ready)}; the active consumer holds as many as it may.`,
	},
	overflow_dropping: {
		title: 'Full, dropping', lead: 'The queue is full, and drops its oldest messages.', advice: 'Let consumers catch up, or raise the limit.', act: 'See messages',
		say: e => e.in ? `${rate(e.in)} a second come in, and as many of the oldest ${count(e.limit ?? e.ready)} are dropped.` : `${waits(e.ready)}; each one that comes drops the oldest.`,
	},
	rejects_all: {
		title: 'Rejects everything', lead: 'A consumer rejects all that it gets.', advice: 'Look at its log.', act: 'See consumers',
		say: e => `${who(e)} has rejected its last ${counted(e.rejected ?? 20, 'message')}.`,
	},
	unroutable: {
		title: 'Reached no queue', lead: 'Messages reach no queue.', advice: 'Bind a queue, or give the exchange an alternate.', act: 'Bind a queue',
		say: e => `${counted(e.count ?? 1, 'message')}${e.routing_key ? ` with the key ${e.routing_key}` : ''} dropped: no queue takes them.`,
	},
	guest: {
		title: 'Open to everybody', lead: 'The user guest has its first password.', advice: 'Change it.', act: 'Change password',
		say: () => 'guest has its first password, and others reach this node.',
	},
	certificate: {
		title: 'Certificate ends', lead: 'A certificate ends soon.', advice: 'Replace it before clients refuse it.', act: 'See node',
		say: e => `That of port ${e.port} ends in ${duration(e.ends_at - Date.now())}.`,
	},
	disk_stalled: {
		title: 'Disk stalled', lead: 'The disk is stalled or very slow.', advice: 'Check the volume and its I/O limits.', act: 'See node',
		say: e => `A sync takes ${duration(e.sync_time_ms)}.`,
	},
	nodes_away: {
		title: 'Nodes away', lead: 'Nodes of the cluster do not answer.', advice: 'Start them, or look into their logs.', act: 'See nodes',
		say: e => `${names(e.nodes)} ${e.nodes.length === 1 ? 'does' : 'do'} not answer${e.queues ? `, and ${counted(e.queues, 'queue')} ${e.queues === 1 ? 'waits' : 'wait'}` : ''}.${2 * e.nodes.length >= e.of ? ' Without most of the nodes nothing can be declared or changed.' : ''}`,
	},
	paused: {
		title: 'Paused', lead: 'The queue is paused.', advice: 'Publishers go on; consumers get nothing until it is resumed.', act: 'Resume',
		say: e => `${waits(e.ready)} until the queue is resumed.`,
	},
	// The following are said on the queue's page only.
	delayed: { title: 'Delayed', lead: 'Messages wait for their time.', advice: 'They are delivered when it has come.', act: '', say: () => 'Messages wait for their time.' },
	retry_waiting: { title: 'Waits to retry', lead: 'Messages wait before they are tried again.', advice: 'Their delivery failed; it is repeated after the delay that the queue sets.', act: '', say: () => 'Messages wait before they are tried again.' },
	ttl_behind_head: { title: 'Expired behind the first', lead: 'Expired messages wait behind one that has not expired.', advice: 'They go when they reach the front, as in RabbitMQ.', act: '', say: () => 'Expired messages wait behind one that has not.' },
	exclusive_consumer: { title: 'One consumer only', lead: 'One consumer has the queue for itself.', advice: 'Others are refused until it ends.', act: '', say: () => 'One consumer has the queue for itself.' },
	lower_priority_waits: { title: 'Lower priority waits', lead: 'Consumers of a lower priority wait.', advice: 'They are served when those before them hold as many messages as they may.', act: '', say: () => 'Consumers of a lower priority wait.' },
	priority_starved: { title: 'Overtaken', lead: 'Messages of a low priority are overtaken.', advice: 'Others of a higher one keep coming. More consumers help.', act: '', say: () => 'Messages of a low priority are overtaken.' },
}

/**
 * The state of a queue: severity and word.
 * @param {Row} q
 * @returns {[string, string]}
 */
export function stateOf(q) {
	if (q.state === 'down') return ['bad', q.node ? 'Node is away' : 'No leader']
	const cause = q.code && causes[q.code]
	if (cause && q.severity) return [q.severity, cause.title]
	if (q.state === 'paused') return ['note', 'Paused']
	return q.in || q.out || q.consumers ? ['ok', 'Well'] : ['idle', 'Idle']
}

/**
 * Why nobody can tell what is in a queue, and nothing can be done with it.
 * @param {{name: string, node?: string}} q
 */
export const whyDown = q => q.node ? `${q.node} does not answer. ${q.name} and its messages are there: they wait until that node runs again.` : `No node leads ${q.name} at this moment. It goes on as soon as most of the nodes that have it answer.`

/**
 * The state of a node: severity and word.
 * @param {{running: boolean, being_drained: boolean, mem_alarm?: boolean, disk_free_alarm?: boolean}} n
 * @returns {[string, string]}
 */
export const stateOfNode = n => !n.running ? ['bad', 'Does not answer'] : n.mem_alarm || n.disk_free_alarm ? ['bad', 'Publishers wait'] : n.being_drained ? ['note', 'In maintenance'] : ['ok', 'Runs']

/** Whether a queue grows or shrinks. Below a fiftieth of what comes in it is noise. @param {{in: number, growth: number}} q */
export const changes = q => Math.abs(q.growth) >= Math.max(0.1, q.in / 50)

/**
 * What a new message has to expect.
 * @param {Row & {growth?: number, unacked?: number}} q
 */
export function outlook(q) {
	const ready = q.ready ?? 0, out = q.out ?? 0
	if (q.state === 'down') return q.node ? 'waits for its node' : 'waits for its nodes'
	if (q.type === 'stream') return 'kept for those who come later'
	if (q.state === 'paused') return 'nothing is delivered'
	if (!ready) return q.consumers ? 'taken at once' : 'nothing waits'
	if (!out) return 'nothing is taken'
	const wait = ready / out * 1000
	if (!q.in) return `empty in ${duration(wait)}`
	return wait < 1000 ? 'taken at once' : `a new message waits ${duration(wait)}`
}
