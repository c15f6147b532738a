// The page of one topic (super stream): its totals, messages, partitions, consumer groups and settings.
import { apiPath, get } from '../api.js'
import { copyLinkItem } from '../clipboard.js'
import { showPublishDialog } from '../dialogs/publish.js'
import { h, setAttr, setText, statusBadge, syncChildren, updateBadge } from '../dom.js'
import { formatCount, formatList, formatRate, formatSize, pluralize } from '../format.js'
import { poll, watch } from '../live.js'
import { link, pageReloader } from '../location.js'
import { menu } from '../menu.js'
import { polledList } from '../polled-list.js'
import { hasPermission, session } from '../session.js'
import { settingsTable } from '../settings.js'
import {
	availabilityBadges,
	derivedColumn,
	formatRetention,
	formatTotal,
	stateColumn,
	stateOrder,
	topicLink,
	topicPath,
	topicStatus,
	totalColumn,
} from '../streams/common.js'
import { confirmDeleteTopic, maxPartitions, showAddPartitionsDialog } from '../streams/dialogs.js'
import { groupPanel } from '../streams/groups.js'
import { linkCell, textColumn } from '../table.js'
import { createTabs } from '../tabs.js'
import { messageBrowser } from './messages.js'

/** @typedef {import('../streams/common.js').TopicDetails} Topic */
/** @typedef {import('../streams/common.js').Partition} Partition */

/**
 * Returns the label and value of each total.
 * @param {Topic} t
 */
const totalsOf = t => [
	['Messages', formatTotal(t, 'messages')],
	['Size', formatTotal(t, 'bytes', formatSize)],
	...(t.archived_bytes ? [['Archived', formatTotal(t, 'archived_bytes', formatSize)]] : []),
	['Retention per partition', formatRetention(t)],
	['In /s', formatTotal(t, 'publish_rate', formatRate)],
	['Out /s', formatTotal(t, 'deliver_rate', formatRate)],
	['Consumers', formatTotal(t, 'consumers')],
	['Highest lag', formatTotal(t, 'lag')],
]

/**
 * Returns the severity, headline and advice of each problem.
 * @param {Topic} t
 */
function problemsOf(t) {
	/** @type {(matches: (p: Partition) => boolean) => string} */
	const which = matches => {
		const numbers = t.partitions.filter(matches).map(p => String(p.partition))
		return numbers.length > 1 ? `Partitions ${formatList(numbers, 5)} are` : numbers[0] && `Partition ${numbers[0]} is`
	}
	const missing = which(p => p.availability === 'missing')
	const down = which(p => p.availability === 'down')
	const unknown = which(p => !!p.name && p.availability !== 'down' && p.messages === undefined)
	const rebind =
		'Declare each missing stream, and bind it to the exchange with its binding key and with its number as ' +
		'x-stream-partition-order.'
	return [
		!t.partition_count && ['bad', 'The topic has no partitions.', rebind],
		missing && ['bad', `${missing} missing.`, `Clients cannot use a deleted or unbound partition. ${rebind}`],
		down && ['bad', `${down} down.`, 'Start the nodes that have the replicas. Until then, the totals are incomplete.'],
		unknown && ['warn', `${unknown} not in the totals.`, 'The leader has not responded, or runs an older version.'],
		t.numbering_error && ['bad', 'Partitions are misnumbered.', `The ${t.numbering_error}. Replace the binding.`],
	].filter(Array.isArray)
}

/** Reports whether the binding keys are other than the partitions' numbers. */
const hasNamedKeys = (/** @type {Topic} */ t) =>
	t.partitions.some(p => p.name && `${p.binding_keys}` !== `${p.partition}`)

/**
 * Creates the list of partitions, which sends no requests of its own.
 * @param {() => Topic} topic
 * @param {import('../location.js').PageContext} context
 */
function partitionList(topic, { query, signal }) {
	const status = (/** @type {Partition} */ p) => availabilityBadges[p.availability]
	/** @param {Partition} p */
	const toRow = p => ({
		...p,
		keys: p.binding_keys?.join(', '),
		copies: p.members ? `${p.online?.length} of ${p.members.length}` : '',
	})
	const inCluster = session.nodes > 1
	return polledList(
		/** @type {import('../polled-list.js').ListSource<ReturnType<typeof toRow>>} */ ({
			label: 'Partitions',
			load: async () => topic().partitions.map(toRow),
			key: p => JSON.stringify([p.partition, p.name]),
			sort: 'partition',
			value: (p, column) => (column === 'state' ? stateOrder(status(p)) : (/** @type {any} */ (p)[column] ?? '')),
			searchTexts: p => [p.name ?? '', p.leader ?? '', status(p)[1]],
			empty: () => 'No streams are bound to the exchange.',
			columns: [
				{ ...derivedColumn('partition', 'Partition', p => String(p.partition)), width: '100px' },
				{
					name: 'name',
					header: 'Stream',
					showOnPhone: true,
					render: (td, p) =>
						p.name ? linkCell(td, p.name, link('queues', topic().vhost, p.name, 'clients')) : setText(td, '–'),
				},
				hasNamedKeys(topic()) && textColumn('keys', 'Binding key'),
				{ ...stateColumn(status), width: '104px' },
				inCluster && textColumn('leader', 'Leader'),
				inCluster && {
					name: 'copies',
					header: 'Replicas',
					title: 'Online replicas',
					width: '80px',
					wideOnly: true,
					render(td, p) {
						setText(td, p.copies)
						setAttr(td, 'title', p.members?.map(n => (p.online?.includes(n) ? n : `${n} (down)`)).join(', '))
					},
				},
				{ ...totalColumn('messages', 'Messages'), width: '104px' },
				{ ...totalColumn('end_offset', 'End offset'), width: '104px', wideOnly: true },
				{ ...totalColumn('bytes', 'Size', formatSize), width: '76px' },
				{ ...totalColumn('publish_rate', 'In /s', formatRate), width: '68px', wideOnly: true },
				{ ...totalColumn('deliver_rate', 'Out /s', formatRate), width: '68px', wideOnly: true },
				{ ...totalColumn('consumers', 'Consumers'), wideOnly: true },
				{ ...totalColumn('lag', 'Lag'), title: 'Of the slowest group or consumer', showOnPhone: true },
			],
		}),
		query,
		signal,
	)
}

/**
 * @param {Topic} t
 * @param {AbortSignal} signal
 */
async function settingsTab(t, signal) {
	const name = t.partitions.find(p => p.messages !== undefined)?.name
	if (!name) return h('div.box.empty', 'No partition is available.')
	return h(
		'div',
		settingsTable(await get(apiPath`queues/${t.vhost}/${name}`, { signal })),
		h(
			'p.footnote',
			`These are the settings of ${name}. `,
			t.retention?.mixed && 'Other partitions have a different retention. ',
			t.retention?.compacted
				? 'Compaction keeps the latest message of each key. A limit on age or size deletes those messages too.'
				: 'To limit the retention, set max-age or max-length-bytes in a policy that matches all partitions.',
		),
	)
}

/** @type {import('../location.js').Page} */
export default async function page(main, context) {
	const { signal } = context
	const [, vhost, name, tab] = context.args
	const load = () => get(topicPath({ vhost, name }) + '?super_stream=true', { signal })
	watch({ limit: 1 })
	/** @type {Topic} */
	let t = await load().catch(err => {
		throw err.status === 404 ? new Error(`There is no topic ${name} in virtual host ${vhost}.`) : err
	})
	const state = statusBadge('idle', '')
	const subtitle = h('p.lead')
	const banners = h('div.banners')
	const totals = h('dl.totals.box')
	const partitions = partitionList(() => t, context)
	const groups = groupPanel()
	const tabs = createTabs(topicLink(t), tab, signal, [
		t.partitions.some(p => p.name && hasPermission('read', vhost, p.name)) && {
			name: 'messages',
			label: 'Messages',
			render: s => messageBrowser(vhost, name, 'stream', s, t.partition_count),
		},
		{
			name: 'partitions',
			label: 'Partitions',
			render: () => h('div.partitions', h('div.filters', partitions.field), partitions.element),
		},
		{ name: 'consumer-groups', label: 'Groups', render: () => groups.element },
		{ name: 'settings', label: 'Settings', render: s => settingsTab(t, s) },
	])
	const mayConfigure = hasPermission('configure', vhost, name)
	const grow = async () => (await showAddPartitionsDialog(t)) && pageReloader()()
	const publish = () => showPublishDialog(vhost, { exchange: name, routing_key: t.partitions[0]?.binding_keys?.[0] })
	let isDeleting = false
	const remove = () => {
		isDeleting = true
		return confirmDeleteTopic(t, signal).finally(() => (isDeleting = false))
	}
	const growButton = h('button', { onclick: grow }, 'Add partitions…')
	const moreMenu = menu({ label: '⋯', name: 'More actions', plain: true }, () => [
		{ text: 'Show exchange', onSelect: () => void (location.hash = link('exchanges', vhost, name)) },
		copyLinkItem,
		mayConfigure && { text: 'Delete…', danger: true, onSelect: remove },
	])
	/** @param {string[][]} problems */
	const showProblems = problems =>
		syncChildren(banners, problems, String, ([severity, headline, advice]) =>
			h('p.banner', { 'data-state': severity }, h('b', headline), ' ', advice),
		)
	function show() {
		updateBadge(state, ...topicStatus(t))
		setText(subtitle, `topic (super stream) · ${pluralize(t.partition_count, 'partition')}`)
		showProblems(problemsOf(t))
		syncChildren(
			totals,
			totalsOf(t),
			([label]) => label,
			([label]) => h('div', h('dt', label), h('dd')),
			(e, [, value]) => setText(e.lastChild, value),
		)
		growButton.title =
			t.partition_count >= maxPartitions
				? `A topic has at most ${formatCount(maxPartitions)} partitions.`
				: !t.partition_count || t.partitions_missing || t.numbering_error || hasNamedKeys(t)
					? 'The partitions must have the binding keys 0, 1, 2 and so on, without gaps.'
					: ''
		growButton.disabled = !!growButton.title
		tabs.setCount('partitions', t.partition_count)
		tabs.setCount('consumer-groups', t.group_count ?? NaN)
		partitions.load()
		groups.show(t)
	}
	show()
	main.append(
		h(
			'header.title',
			h(
				'div',
				h('p.crumbs', h('a', { href: '#/streams' }, 'Streams'), ' in ', vhost),
				h('div.named', h('h1', { 'data-title': name }, name), state),
				subtitle,
			),
			h(
				'div.actions',
				hasPermission('write', vhost, name) && h('button.primary', { onclick: publish }, 'Publish'),
				mayConfigure && growButton,
				moreMenu.element,
			),
		),
		banners,
		totals,
		tabs.element,
	)
	// Polling continues after a 404, because a client may create the topic again.
	poll(signal, async () => {
		if (isDeleting) return
		try {
			t = await load()
			show()
		} catch (/** @type {any} */ err) {
			if (err.status !== 404) throw err
			updateBadge(state, 'bad', 'Deleted')
			showProblems([['bad', 'This topic was deleted.', 'Showing its last known state.']])
		}
	})
}
