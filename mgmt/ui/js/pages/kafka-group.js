// The page of one Kafka consumer group: its members, its lag in each partition, and the reset of its offsets.
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h, setChildren, setText, statusBadge, updateBadge } from '../dom.js'
import { formatCount, formatDateTime, pluralize } from '../format.js'
import { poll, watch } from '../live.js'
import { liveTable } from '../live-table.js'
import { link } from '../location.js'
import { notify } from '../notifications.js'
import { hasPermission, session } from '../session.js'
import { groupStatus, topicLink } from '../streams/common.js'
import { lagChart } from '../streams/groups.js'

/**
 * @typedef {{
 *   topic: string,
 *   partition: number,
 *   stream: string,
 *   member_id: string | null,
 *   committed_offset: number | null,
 *   committed_at: number | null,
 *   end_offset: number | null,
 *   lag: number | null,
 * }} Partition
 */
/**
 * @typedef {{
 *   member_id: string,
 *   instance_id: string | null,
 *   client_id: string,
 *   host: string,
 *   assignment: {topic: string, partitions: number[]}[],
 * }} Member
 */
/** @typedef {import('./kafka-groups.js').Group & {members: Member[], partitions: Partition[]}} Details */
/** @typedef {{skipped: number, new_offset: number, adjusted: boolean}} Move */

/**
 * Returns the request that the reset form describes, or a text that says what is missing.
 * @param {Record<string, any>} v
 * @returns {object | string}
 */
function resetRequest(v) {
	const typed = v.time.trim().replace('T', ' ')
	const time = Date.parse(typed.replace(' ', 'T'))
	const partitions = v.topic ? v.partitions.split(/[\s,]+/).filter(Boolean) : []
	if (v.to === 'offset' && v.offset === undefined) return 'Enter an offset.'
	// Date.parse turns February 30 into a day in March.
	const isDate = () => new Date(typed.slice(0, 10)).toISOString().startsWith(typed.slice(0, 10))
	if (v.to === 'time' && !(/^\d{4}-\d\d-\d\d \d\d:\d\d/.test(typed) && time >= 0 && isDate()))
		return 'Enter a time such as 2026-05-01 08:00.'
	if (partitions.some((/** @type {string} */ n) => !/^\d{1,9}$/.test(n)))
		return 'Enter partition numbers, separated by commas.'
	return {
		to: v.to,
		...(v.topic && { topic: v.topic }),
		...(v.to === 'offset' && { offset: v.offset }),
		...(v.to === 'time' && { time }),
		...(partitions.length > 0 && { partitions: partitions.map(Number) }),
	}
}

/**
 * Describes the effect of a reset. In a partition without a committed offset, every retained message is unread.
 * @param {Move[]} moves
 */
function describeMoves(moves) {
	const shifts = moves.map(m => m.skipped)
	const skipped = shifts.reduce((sum, n) => sum + Math.max(n, 0), 0)
	const repeated = shifts.reduce((sum, n) => sum + Math.max(-n, 0), 0)
	const adjusted = moves.filter(m => m.adjusted).length
	const text =
		`Sets the offset of ${pluralize(moves.length, 'partition')}.` +
		(adjusted ? ` The offset is outside ${pluralize(adjusted, 'partition')}, where the nearest one applies.` : '') +
		(repeated ? ` The group will read ${pluralize(repeated, 'message')} again.` : '') +
		(skipped ? ` The group will skip ${pluralize(skipped, 'unread message')}.` : '')
	// The counts change while producers are running, so only a new kind of risk must be shown before a submit.
	return { content: text, danger: skipped + repeated > 0, key: `skips ${skipped > 0}, repeats ${repeated > 0}` }
}

/**
 * @param {Details} g
 * @param {string} path
 */
function showResetDialog(g, path) {
	return showDialog({
		title: `Reset offsets of ${g.name}`,
		confirm: 'Reset offsets',
		fields: [
			{
				name: 'to',
				label: 'New position',
				kind: 'choice',
				options: [
					['earliest', 'Earliest'],
					['latest', 'Latest'],
					['offset', 'Offset'],
					['time', 'Time'],
				],
			},
			{ name: 'offset', label: 'New offset', kind: 'number', help: 'The next message to read.' },
			{
				name: 'time',
				label: 'Start time',
				value: formatDateTime(Date.now() - 3600e3),
				help: 'In your time zone. The group continues with the first message stored at or after this time.',
			},
			{ name: 'topic', label: 'Topic', placeholder: 'All partitions with an offset', suggestions: g.topics },
			{ name: 'partitions', label: 'Partitions', placeholder: 'All', help: 'Separate the numbers with commas.' },
		],
		onOpen(f) {
			const syncFields = () => {
				for (const name of ['offset', 'time']) f.byName[name].show(f.byName.to.get() === name)
				f.byName.partitions.show(f.byName.topic.get() !== '')
			}
			f.element.addEventListener('input', syncFields)
			syncFields()
		},
		async review(v, signal) {
			const body = resetRequest(v)
			if (typeof body === 'string') return { content: body, blocked: true }
			const { partitions } = await request('POST', path + '/reset', { ...body, dry_run: true }, { signal })
			const ends = partitions.map((/** @type {Move} */ m) => m.new_offset)
			if (ends.length && partitions.every((/** @type {Move} */ m) => m.adjusted && m.new_offset < v.offset))
				return {
					content: `No selected partition has reached this offset. The highest end is ${Math.max(...ends)}.`,
					blocked: true,
				}
			return { ...describeMoves(partitions), data: body }
		},
		async onSubmit(_values, _dialog, review) {
			const { partitions } = await request('POST', path + '/reset', review.data)
			notify(`Reset the offset of ${pluralize(partitions.length, 'partition')}.`)
		},
	})
}

/**
 * @param {Details} g
 * @param {string} path
 */
async function confirmDelete(g, path) {
	const done = await showDialog({
		title: `Delete ${g.name}?`,
		danger: true,
		confirm: 'Delete group',
		body: h(
			'p',
			h('b', `The offsets of ${pluralize(g.partitions.length, 'partition')} will be deleted permanently.`),
			' Consumers that join later start at the position in their auto.offset.reset setting. No message is deleted.',
		),
		async onSubmit() {
			await request('DELETE', path)
			notify(`Deleted ${g.name}.`)
		},
	})
	if (done) location.hash = '#/kafka/groups'
}

/** @param {Details} g */
function describeUncommitted(g) {
	const count = g.partitions.filter(p => p.committed_offset === null).length
	return count ? ` The lag excludes ${pluralize(count, 'partition')} without a committed offset.` : ''
}

/** @param {Details} g */
const describeGroup = g =>
	`${pluralize(g.member_count, 'member')}, ${g.lag === null ? 'unknown lag' : `lag ${formatCount(g.lag)}`}.` +
	describeUncommitted(g) +
	(g.protocol ? ` Assignment strategy: ${g.protocol}.` : '') +
	(session.nodes > 1 ? ` Coordinator: ${g.node}.` : '') +
	(g.expires_at === null
		? ' To reset or delete the group, stop its consumers.'
		: ` The group expires after ${formatDateTime(g.expires_at)}, once retention has passed its offsets.`)

/**
 * Returns a line of the chart for each topic in which the group has an offset, highest lag first.
 * @param {Details} g
 * @param {{topic: string, samples: import('../streams/common.js').Sample[]}[]} history
 */
function lagLines(g, history) {
	const committed = g.partitions.filter(p => p.committed_offset !== null)
	return [...Map.groupBy(committed, p => p.topic)]
		.map(([name, partitions]) => ({
			name,
			lag: partitions.some(p => p.lag === null) ? null : partitions.reduce((sum, p) => sum + (p.lag ?? 0), 0),
			samples: history.find(s => s.topic === name)?.samples ?? [],
		}))
		.sort((a, b) => (b.lag ?? 0) - (a.lag ?? 0))
}

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [, vhost, name], signal }) {
	const path = apiPath`leveret/kafka/groups/${vhost}/${name}`
	const state = statusBadge('idle', '')
	const subtitle = h('p.lead')
	const banners = h('div.banners')
	/** @type {Details} */
	let group
	const partitions = liveTable({
		title: 'Partitions',
		empty: 'The group has no offsets and no assigned partitions.',
		limit: 1000,
		key: (/** @type {Partition} */ p) => JSON.stringify([p.topic, p.partition]),
		columns: [
			[
				'Topic',
				p => ({ text: p.topic, href: topicLink({ vhost, name: p.topic, super_stream: p.stream !== p.topic }) }),
			],
			['Partition#', p => String(p.partition)],
			['Lag#', p => formatCount(p.lag ?? NaN)],
			['Committed offset#', p => formatCount(p.committed_offset ?? NaN)],
			['End offset#', p => formatCount(p.end_offset ?? NaN)],
			['Stream', p => ({ text: p.stream, href: link('queues', vhost, p.stream) })],
			['Last commit', p => (p.committed_at === null ? 'never' : formatDateTime(p.committed_at))],
			['Member', p => p.member_id ?? 'none'],
		],
	})
	const members = liveTable({
		title: 'Members',
		empty: 'The group has no members.',
		limit: 1000,
		key: (/** @type {Member} */ m) => m.member_id,
		columns: [
			['Member', m => m.member_id],
			['Client ID', m => m.client_id || 'none'],
			['Instance ID', m => m.instance_id ?? 'none'],
			['Host', m => m.host],
			['Partitions#', m => formatCount(m.assignment.reduce((sum, t) => sum + t.partitions.length, 0))],
		],
	})
	const lags = lagChart()
	const buttons = [
		h('button', { onclick: async () => (await showResetDialog(group, path)) && reload() }, 'Reset offsets…'),
		h('button.danger', { onclick: () => confirmDelete(group, path) }, 'Delete…'),
	]
	async function reload() {
		const [current, history] = await Promise.all([get(path, { signal }), get(path + '/lag', { signal })])
		group = current
		lags.show(lagLines(group, history))
		updateBadge(state, ...groupStatus(group))
		setText(subtitle, describeGroup(group))
		for (const b of buttons) b.disabled = group.state !== 'Empty'
		partitions.show(group.partitions)
		members.show(group.members)
	}
	watch({ limit: 1 })
	await reload().catch(err => {
		throw err.status === 404 ? new Error(`There is no Kafka consumer group ${name} in virtual host ${vhost}.`) : err
	})
	main.append(
		h(
			'header.title',
			h(
				'div',
				h('p.crumbs', h('a', { href: '#/kafka/groups' }, 'Kafka groups'), ' in ', vhost),
				h('div.named', h('h1', { 'data-title': name }, name), state),
				subtitle,
			),
			h('div.actions', hasPermission('read', vhost, name) && buttons),
		),
		banners,
		lags.element,
		partitions.element,
		members.element,
	)
	// Polling continues after a 404, because a consumer that joins creates the group again.
	poll(signal, () =>
		reload().then(
			() => setChildren(banners),
			err => {
				if (err.status !== 404 && err.status !== 503) throw err
				const problem =
					err.status === 404 ? 'This group was deleted or has expired.' : 'The coordinator is unavailable.'
				for (const b of buttons) b.disabled = true
				setChildren(
					banners,
					h('p.banner', { 'data-state': 'bad' }, h('b', problem), ' Showing its last known state.'),
				)
			},
		),
	)
}
