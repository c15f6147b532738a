// The queue list. The node sorts and filters it, and sends only the visible rows.
import { showAddQueueDialog } from '../dialogs/add-queue.js'
import { ApiError, get } from '../api.js'
import { bulkActions } from '../bulk.js'
import { h, setAttr, setText, statusBadge, updateBadge } from '../dom.js'
import { exportMenuItems } from '../export.js'
import { formatCount, formatDuration, formatRate, formatSize, pluralize } from '../format.js'
import { fetchAllRows, live, onUpdate, watch } from '../live.js'
import { link, scope, updateQuery } from '../location.js'
import { menu } from '../menu.js'
import { nameFilter } from '../name-filter.js'
import { mqttSession } from '../queue-name.js'
import { session } from '../session.js'
import { hasTrend, queueStatus } from '../status.js'
import { linkCell, numberCell, virtualTable } from '../table.js'

/** @typedef {import('../live.js').Row} Row */

const filters = [
	['all', 'All'],
	['messages', 'With messages'],
	['growing', 'Growing'],
	['unconsumed', 'No consumers'],
	['dead', 'Dead letters'],
	['paused', 'Paused'],
	['backlog', 'Queues only'],
	['mqtt', 'MQTT'],
]
const clusterFilters = [
	['degraded', 'Degraded'],
	['down', 'Down'],
]

/**
 * @param {HTMLElement} td
 * @param {Row} q
 */
function renderTrend(td, q) {
	const isChanging = hasTrend(q)
	setText(td, isChanging ? `${q.growth > 0 ? '▲' : '▼'} ${formatRate(Math.abs(q.growth))}` : '')
	td.classList.toggle('warning', isChanging && q.growth > 0 && (q.severity === 'bad' || q.severity === 'warn'))
}

/** @type {import('../table.js').Column<Row>[]} */
const [first, ...columns] = [
	{
		name: 'name',
		header: 'Name',
		showOnPhone: true,
		width: '30%',
		render: (td, q) => {
			linkCell(td, mqttSession(q.name)?.clientId ?? q.name, link('queues', q.vhost, q.name))
			setAttr(td, 'title', q.name)
			td.classList.toggle('mqtt', !!mqttSession(q.name))
		},
	},
	{
		name: 'vhost',
		header: 'Virtual host',
		width: '96px',
		unsortable: true,
		render: (td, q) => {
			setText(td, q.vhost)
			setAttr(td, 'title', q.vhost)
		},
	},
	{
		name: 'type',
		header: 'Type',
		render: (td, q) => setText(td, mqttSession(q.name) ? `QoS ${mqttSession(q.name)?.qos}` : q.type),
	},
	{
		name: 'severity',
		header: 'State',
		showOnPhone: true,
		descending: true,
		width: '164px',
		render: (td, q) =>
			updateBadge(td.firstElementChild ?? td.appendChild(statusBadge('idle', '')), ...queueStatus(q)),
	},
	{
		name: 'ready',
		header: 'Ready',
		num: true,
		showOnPhone: true,
		render: (td, q) => numberCell(td, formatCount(q.ready)),
	},
	{
		name: 'unacked',
		header: 'Unacked',
		num: true,
		title: 'Delivered but not yet acknowledged',
		render: (td, q) => numberCell(td, formatCount(q.unacked)),
	},
	{ name: 'in', header: 'In /s', num: true, render: (td, q) => numberCell(td, formatRate(q.in)) },
	{ name: 'out', header: 'Out /s', num: true, render: (td, q) => numberCell(td, formatRate(q.out)) },
	{ name: 'growth', header: 'Growth /s', num: true, wideOnly: true, render: renderTrend },
	{ name: 'consumers', header: 'Consumers', num: true, render: (td, q) => numberCell(td, formatCount(q.consumers)) },
]

/**
 * Shown only in a cluster.
 * @type {import('../table.js').Column<Row>}
 */
const nodeColumn = {
	name: 'node',
	header: 'Node',
	wideOnly: true,
	width: '10%',
	render: (td, q) => {
		setText(td, q.node ?? '')
		setAttr(td, 'title', q.node ?? null)
	},
}

/**
 * Shown only in a cluster.
 * @type {import('../table.js').Column<Row>}
 */
const replicasColumn = {
	name: 'replicas_online',
	header: 'Replicas',
	title: 'Replicas that are online and in sync',
	num: true,
	unsortable: true,
	width: '72px',
	render: (td, q) => {
		setText(td, q.replicas ? `${formatCount(q.replicas_online ?? NaN)} of ${q.replicas}` : '')
		td.classList.toggle('warning', q.availability === 'degraded')
	},
}

/**
 * Columns that the user can turn on.
 * @type {import('../table.js').Column<Row>[]}
 */
const optionalColumns = [
	{
		name: 'oldest_age_ms',
		header: 'Oldest',
		title: 'Age of oldest message',
		num: true,
		unsortable: true,
		render: (td, q) => setText(td, typeof q.oldest_age_ms === 'number' ? formatDuration(q.oldest_age_ms) : ''),
	},
	{
		name: 'ack',
		header: 'Acked /s',
		num: true,
		unsortable: true,
		render: (td, q) => numberCell(td, formatRate(q.ack)),
	},
	{
		name: 'delayed',
		header: 'Delayed',
		num: true,
		unsortable: true,
		render: (td, q) => numberCell(td, formatCount(q.delayed)),
	},
	{
		name: 'message_bytes',
		header: 'Size',
		title: 'Total message size',
		num: true,
		unsortable: true,
		render: (td, q) => setText(td, q.message_bytes ? formatSize(q.message_bytes) : ''),
	},
	{
		name: 'policy',
		header: 'Policy',
		unsortable: true,
		render: (td, q) => {
			setText(td, q.policy ?? '')
			setAttr(td, 'title', q.policy)
		},
	},
]
const storageKey = 'leveret.columns'
const enabledColumns = /** @type {Set<string>} */ (new Set(JSON.parse(localStorage.getItem(storageKey) ?? '[]')))

/** @type {import('../location.js').Page} */
export default async function page(main, { query, signal }) {
	const params = {
		name: '',
		use_regex: '',
		show: query.get('show') ?? 'all',
		sort: query.get('sort') ?? 'name',
		desc: query.get('desc') ? 1 : undefined,
		from: 0,
		limit: 60,
	}
	const selected = /** @type {Set<string>} */ (new Set())
	const subtitle = h('p.lead')
	const updateWatch = () => watch({ ...params, vhost: scope.vhost })
	let timer = 0
	const filter = nameFilter('Filter by name', 'Filter by name', query, () => {
		clearTimeout(timer)
		timer = setTimeout(async () => (await readNameFilter()) && applyFilters(), 200)
	})
	/** Copies the name filter to params, unless the node refuses its regular expression or the user has typed again. */
	async function readNameFilter() {
		const { text, isRegex } = filter.state
		const next = { name: text, use_regex: isRegex && text ? 'true' : '' }
		const isValid =
			!next.use_regex ||
			(await get('leveret/watch?once=true&limit=0&' + new URLSearchParams(next), { signal }).then(
				() => true,
				err => !(err instanceof ApiError && err.status === 400),
			))
		if (signal.aborted || text !== filter.state.text || isRegex !== filter.state.isRegex) return false
		filter.setInvalid(!isValid)
		if (isValid) Object.assign(params, next)
		return isValid
	}
	const bulkBar = bulkActions(
		selected,
		() => ({ ...params, vhost: scope.vhost }),
		() => list.rows(),
		keep => {
			if (!keep) selected.clear()
			redraw()
		},
	)
	const list = virtualTable({
		label: 'Queues',
		columns: [
			...(session.nodes > 1 ? [{ ...first, width: '16%' }] : [first]),
			...(scope.vhost || session.vhosts.length < 2 ? columns.filter(c => c.name !== 'vhost') : columns),
			session.nodes > 1 && replicasColumn,
			session.nodes > 1 && nodeColumn,
			...optionalColumns.filter(c => enabledColumns.has(c.name)),
		],
		key: q => JSON.stringify([q.vhost, q.name]),
		sort: params.sort,
		descending: !!params.desc,
		selected,
		onSelect: () => bulkBar.show(),
		onSort(sort, descending) {
			Object.assign(params, { sort, desc: descending ? 1 : undefined })
			applyFilters()
		},
		onViewport(first, rows) {
			// Request extra rows, so that scrolling a short distance needs no new request.
			if (first >= params.from && first + rows <= params.from + params.limit) return
			Object.assign(params, { from: Math.max(0, first - 20), limit: Math.min(200, rows + 40) })
			updateWatch()
		},
		empty: () =>
			params.name || params.show !== 'all'
				? 'No queues match this filter.'
				: 'No queues yet. Declare one from an application, or add one here.',
	})
	const chips = [...filters, ...(session.nodes > 1 ? clusterFilters : [])].map(([show, label]) =>
		h(
			'button.chip',
			{
				type: 'button',
				'data-show': show,
				title: show === 'backlog' ? 'Hides streams and offline MQTT sessions' : null,
				hidden: show === 'mqtt' || show === 'backlog',
				onclick: () => {
					params.show = show
					applyFilters()
				},
			},
			label,
			h('b'),
		),
	)

	function applyFilters() {
		params.from = 0
		updateQuery({
			show: params.show === 'all' ? '' : params.show,
			sort: params.sort === 'name' ? '' : params.sort,
			desc: params.desc,
		})
		list.reset()
		updateChips()
		updateWatch()
	}
	function updateChips() {
		for (const c of chips) setAttr(c, 'aria-pressed', String(c.dataset.show === params.show))
	}
	function redraw() {
		if (live.last) show(live.last)
	}

	signal.addEventListener('abort', () => clearTimeout(timer))

	/** @param {import('../live.js').LiveUpdate} w */
	function show(w) {
		setText(
			subtitle,
			`${pluralize(w.counts.all, 'queue')}` +
				(!params.name
					? ''
					: params.use_regex
						? ` matching ${params.name}`
						: ` with “${params.name}” in the name`) +
				(scope.vhost ? ` in ${scope.vhost}` : ''),
		)
		for (const c of chips) {
			const show = /** @type {string} */ (c.dataset.show)
			const n = w.counts[show] ?? 0
			setText(/** @type {Element} */ (c.lastElementChild), formatCount(n))
			c.hidden = show !== params.show && ((show === 'mqtt' && !n) || (show === 'backlog' && n === w.counts.all))
		}
		list.show(w)
		bulkBar.show()
	}
	main.classList.add('filled')
	const moreMenu = menu({ label: '⋯', name: 'Columns and export', plain: true }, () => [
		'Columns',
		...optionalColumns
			.filter(c => !live.last?.rows.length || c.name in live.last.rows[0])
			.map(c => ({
				text: c.title ?? c.header,
				checked: enabledColumns.has(c.name),
				onSelect: () => {
					enabledColumns.has(c.name) ? enabledColumns.delete(c.name) : enabledColumns.add(c.name)
					localStorage.setItem(storageKey, JSON.stringify([...enabledColumns]))
					dispatchEvent(new Event('hashchange'))
				},
			})),
		'Export',
		...exportMenuItems('queues', () => fetchAllRows({ ...params, vhost: scope.vhost })),
	])
	main.append(
		h(
			'header.title',
			h('div', h('h1', 'Queues'), subtitle),
			h(
				'div.actions',
				h('button.primary', { onclick: () => showAddQueueDialog() }, 'Add queue'),
				moreMenu.element,
			),
		),
		h('div.filters', filter.element, chips),
		list.element,
		bulkBar.element,
	)
	updateChips()
	await readNameFilter()
	if (signal.aborted) return
	updateWatch()
	onUpdate(signal, show)
}
