// The page of one super stream: its partitions with their leaders, replicas and consumer lag.
import { apiPath, get, request } from '../api.js'
import { archiveNote, countMessages } from '../destructive.js'
import { showDialog } from '../dialog.js'
import { h, setChildren, setText, statusBadge, updateBadge } from '../dom.js'
import { formatCount, formatList, formatRate, pluralize } from '../format.js'
import { groupPositions, groupsNote } from '../kafka-offsets.js'
import { poll, watch } from '../live.js'
import { liveTable } from '../live-table.js'
import { link } from '../location.js'
import { notify } from '../notifications.js'
import { hasPermission, session } from '../session.js'
import { partitionStatus } from './super-streams.js'

/**
 * A partition with the statistics of its stream, which are missing while the stream is down.
 * @typedef {import('./super-streams.js').Partition & {
 *   state: string,
 *   messages: number,
 *   consumers: number,
 *   message_stats?: any,
 *   lag: number,
 *   groups: string[],
 * }} Row
 */

const queueColumns =
	'name,state,messages,consumers,archive,message_stats.publish_details.rate,message_stats.deliver_get_details.rate'

/**
 * @param {string} vhost
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Row[]>}
 */
async function loadPartitions(vhost, name, signal) {
	/** @type {[import('./super-streams.js').SuperStream, any[], any[], any[] | null]} */
	const [{ partitions }, queues, consumers, positions] = await Promise.all([
		get(apiPath`stream/super-streams/${vhost}/${name}`, { signal }),
		get(apiPath`queues/${vhost}?columns=` + queueColumns, { signal }),
		get(apiPath`consumers/${vhost}?columns=queue.name,active,offset_lag`, { signal }),
		groupPositions(vhost, signal),
	])
	const queuesByName = new Map(queues.map(q => [q.name, q]))
	const active = consumers.filter(c => c.active).map(c => ({ stream: c.queue.name, lag: c.offset_lag }))
	const readers = Map.groupBy([...active, ...(positions ?? [])], r => r.stream)
	return partitions.map(p => ({
		...queuesByName.get(p.name),
		...p,
		lag: readers.get(p.name)?.reduce((highest, r) => (highest > r.lag ? highest : (r.lag ?? highest)), NaN) ?? NaN,
		groups: readers.get(p.name)?.flatMap(r => r.group ?? []) ?? [],
	}))
}

/**
 * Returns one row for each stream, because a stream may be bound with several keys.
 * @param {Row[]} rows
 */
const distinctStreams = rows => [...new Map(rows.map(p => [p.name, p])).values()]

/**
 * @param {string} vhost
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function confirmDelete(vhost, name, signal) {
	const streams = distinctStreams(await loadPartitions(vhost, name, signal))
	const { messages, unknownNote } = countMessages(streams)
	const consumers = streams.reduce((sum, p) => sum + (p.consumers ?? 0), 0)
	const names = streams.map(p => p.name)
	const groups = await groupsNote(vhost, names)
	const done = await showDialog({
		title: `Delete ${name}?`,
		danger: true,
		confirm: messages ? `Delete super stream and ${pluralize(messages, 'message')}` : 'Delete super stream',
		confirmText: name,
		body: [
			h(
				'p',
				h('b', `${pluralize(messages, 'message')} and all stored offsets will be deleted permanently.`),
				unknownNote,
				archiveNote(streams),
			),
			h(
				'p',
				`The exchange ${name} and ${pluralize(streams.length, 'partition')} will be deleted`,
				streams.length ? `: ${formatList(names)}.` : '.',
				consumers > 0 && ` ${pluralize(consumers, 'consumer')} will be cancelled.`,
				groups && ` ${groups}`,
			),
		],
		async onSubmit() {
			await request('DELETE', apiPath`stream/super-streams/${vhost}/${name}`)
			notify(`Deleted ${name}.`)
		},
	})
	if (done) location.hash = '#/stream/super-streams'
}

/** @param {Row} p */
const describeFollowers = p =>
	p.members
		.filter(node => node !== p.leader)
		.map(node => (p.online.includes(node) ? node : `${node} (down)`))
		.join(', ') || 'none'

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [, vhost, name], signal }) {
	const state = statusBadge('idle', '')
	const subtitle = h('p.lead')
	const banners = h('div.banners')
	const inCluster = session.nodes > 1
	const table = liveTable({
		title: 'Partitions',
		empty: 'No streams are bound to the exchange.',
		limit: 1000,
		key: (/** @type {Row} */ p) => JSON.stringify([p.name, p.binding_key]),
		columns: [
			['Stream', p => ({ text: p.name, href: link('queues', vhost, p.name, 'clients') })],
			['Binding key', p => p.binding_key],
			['State', p => partitionStatus([p])],
			inCluster && ['Leader', p => p.leader ?? 'none'],
			inCluster && ['Followers', describeFollowers],
			['Messages#', p => formatCount(p.messages)],
			['In /s#', p => formatRate(p.message_stats?.publish_details.rate)],
			['Out /s#', p => formatRate(p.message_stats?.deliver_get_details.rate)],
			['Consumers#', p => formatCount(p.consumers)],
			['Highest lag#', p => formatCount(p.lag)],
			['Kafka groups', p => formatList(p.groups) || '–'],
		],
	})
	async function reload() {
		const rows = await loadPartitions(vhost, name, signal)
		const { messages, unknownNote } = countMessages(distinctStreams(rows))
		updateBadge(state, ...partitionStatus(rows))
		setText(subtitle, `${pluralize(rows.length, 'partition')} with ${pluralize(messages, 'message')}.${unknownNote}`)
		table.show(rows)
	}
	watch({ limit: 1 })
	await reload()
	main.append(
		h(
			'header.title',
			h(
				'div',
				h('p.crumbs', h('a', { href: '#/stream/super-streams' }, 'Super streams'), ' in ', vhost),
				h('div.named', h('h1', { 'data-title': name }, name), state),
				subtitle,
			),
			h(
				'div.actions',
				h('a.button', { href: link('exchanges', vhost, name) }, 'Show exchange'),
				hasPermission('configure', vhost, name) &&
					h('button.danger', { onclick: () => confirmDelete(vhost, name, signal) }, 'Delete…'),
			),
		),
		banners,
		table.element,
	)
	poll(signal, () =>
		reload().catch(err => {
			if (err.status !== 404) throw err
			setChildren(
				banners,
				h(
					'p.banner',
					{ 'data-state': 'bad' },
					h('b', 'This super stream was deleted.'),
					' Showing its last known state.',
				),
			)
			return false
		}),
	)
}
