// What the pages of streams, topics and consumer groups share.
import { apiPath } from '../api.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDuration, formatSize } from '../format.js'
import { renderCell } from '../live-table.js'
import { link } from '../location.js'
import { numberCell } from '../table.js'

/**
 * A super stream, or a stream as a topic with one partition. A null value is unknown.
 * @typedef {{
 *   name: string,
 *   vhost: string,
 *   super_stream: boolean,
 *   availability: string,
 *   partition_count: number,
 *   partitions_missing: number,
 *   partitions_unknown: number,
 *   numbering_error: string | null,
 *   messages: number | null,
 *   bytes: number | null,
 *   archived_bytes: number | null,
 *   publish_rate: number | null,
 *   deliver_rate: number | null,
 *   consumers: number | null,
 *   retention: {max_age_ms: number | null, max_bytes: number | null, mixed: boolean, compacted: boolean} | null,
 *   group_count: number | null,
 *   lag: number | null,
 * }} Topic
 */
/**
 * A missing partition has only its number. The statistics are absent while the leader is down.
 * @typedef {{
 *   partition: number,
 *   availability: string,
 *   name?: string,
 *   binding_keys?: string[],
 *   leader?: string | null,
 *   members?: string[],
 *   online?: string[],
 *   messages?: number,
 * }} Partition
 */
/** @typedef {{timestamp: number, sample: number}} Sample */
/**
 * A Kafka group, or a name under which other clients store offsets.
 * @typedef {{
 *   name: string,
 *   protocol: string,
 *   state: string | null,
 *   member_count: number | null,
 *   partition_count: number,
 *   lag: number | null,
 *   samples: Sample[],
 * }} TopicGroup
 */
/** @typedef {Topic & {partitions: Partition[], groups: TopicGroup[]}} TopicDetails */

/** @param {{vhost: string, name: string}} t */
export const topicPath = t => apiPath`leveret/streams/${t.vhost}/${t.name}`

/**
 * Returns the address of the page of a topic or a stream.
 * @param {{vhost: string, name: string, super_stream: boolean}} t
 * @param {...string} tab
 */
export const topicLink = (t, ...tab) =>
	link(...(t.super_stream ? ['stream', 'super-streams'] : ['queues']), t.vhost, t.name, ...tab)

/** The severity and label of each availability. */
export const availabilityBadges = /** @type {Record<string, [string, string]>} */ ({
	ok: ['ok', 'Running'],
	degraded: ['warn', 'Degraded'],
	down: ['bad', 'Down'],
	missing: ['bad', 'Missing'],
})

/**
 * @param {Topic} t
 * @returns {[string, string]}
 */
export function topicStatus(t) {
	if (!t.partition_count) return ['bad', 'No partitions']
	if (t.numbering_error && !t.partitions_unknown) return ['bad', 'Misnumbered']
	if (t.partitions_missing) return ['bad', 'Partition missing']
	if (t.availability === 'down' && t.partitions_unknown && t.messages !== null) return ['bad', 'Partition down']
	return availabilityBadges[t.availability]
}

/**
 * Returns the severity and label of a Kafka group's state.
 * @param {{state: string | null}} g
 * @returns {[string, string]}
 */
export const groupStatus = g =>
	g.state === 'Stable' ? ['ok', 'Stable'] : g.state === 'Empty' ? ['idle', 'Empty'] : ['warn', 'Rebalancing']

/** @param {Topic} t */
export function formatRetention({ retention: r }) {
	if (!r) return '–'
	if (r.mixed) return 'Mixed'
	const limits = [r.max_age_ms && formatDuration(r.max_age_ms), r.max_bytes !== null && formatSize(r.max_bytes)]
	return [r.compacted && 'Compacted', limits.filter(Boolean).join(' or ')].filter(Boolean).join(', ') || 'Unlimited'
}

/**
 * Formats a statistic of a topic or a partition. It is a lower bound if some partitions have not reported.
 * @param {Record<string, any>} row
 * @param {string} name
 * @param {(n: number) => string} [format]
 */
export function formatTotal(row, name, format = formatCount) {
	const isPartial = row.partitions_unknown || (name === 'lag' && row.group_count === null)
	if (isPartial) return row[name] ? `≥ ${format(row[name])}` : '–'
	return (row[name] ?? null) === null ? '–' : format(row[name])
}

/**
 * @param {string} name
 * @param {string} header
 * @param {(n: number) => string} [format]
 * @returns {import('../table.js').Column<any>}
 */
export const totalColumn = (name, header, format) => ({
	name,
	header,
	num: true,
	width: '100px',
	render: (td, row) => numberCell(td, formatTotal(row, name, format)),
})

/**
 * @param {string} name
 * @param {string} header
 * @param {(row: any) => string} text
 * @returns {import('../table.js').Column<any>}
 */
export const derivedColumn = (name, header, text) => ({ name, header, render: (td, row) => setText(td, text(row)) })

/**
 * @param {(row: any) => [string, string]} status
 * @returns {import('../table.js').Column<any>}
 */
export const stateColumn = status => ({
	name: 'state',
	header: 'State',
	showOnPhone: true,
	width: '142px',
	render: (td, row) => renderCell(td, status(row)),
})

/** Returns the key that sorts faults first. */
export const stateOrder = (/** @type {[string, string]} */ [severity]) => ['bad', 'warn', 'ok'].indexOf(severity)

/**
 * Renders the links between the lists of the Streams tab.
 * @param {string} current
 */
export const listTabs = current =>
	h(
		'nav.tabs',
		{ 'aria-label': 'Lists' },
		[
			['#/streams', 'Streams and topics'],
			['#/kafka/groups', 'Kafka groups'],
			['#/kafka/transactions', 'Transactions'],
		].map(([href, label]) => h('a', { href, 'aria-current': href === current ? 'page' : null }, label)),
	)
