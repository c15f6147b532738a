// The tab By name: the number of tasks and their duration for each name.
import { setText } from '../dom.js'
import { formatCount, formatElapsed } from '../format.js'
import { linkCell, numberCell, virtualTable } from '../table.js'
import { historyUrl } from './common.js'
import { historyReader } from './history.js'

/**
 * A row has a field for each column. name is null for the tasks without a name and for the sum of the other names.
 * @typedef {{key: string, label: string, name: string | null} & Record<string, any>} Total
 */

/**
 * Adds up the totals of several scans.
 * @param {import('./history.js').ScanPage[]} pages
 * @returns {Total[]}
 */
function addUp(pages) {
	const all = pages.flatMap(p => (p.other ? [...p.items, { ...p.other, isOther: true }] : p.items))
	return [...Map.groupBy(all, t => (t.isOther ? 'other' : JSON.stringify(t.name)))].map(([key, parts]) => {
		const sum = (/** @type {(t: any) => number} */ of) => parts.reduce((n, t) => n + of(t), 0)
		const { name, isOther } = parts[0]
		const timed = sum(t => t.processing_ms.count)
		return {
			key,
			name,
			label: name ?? (isOther ? '(other names)' : '(no name)'),
			count: sum(t => t.count),
			acked: sum(t => t.results.acked + t.results.succeeded + t.results.retried),
			failed: sum(t => t.failed),
			cancelled: sum(t => t.results.cancelled),
			mean: sum(t => t.processing_ms.sum) / timed,
			max: timed ? Math.max(...parts.map(t => t.processing_ms.max)) : NaN,
		}
	})
}

/** @type {(name: string, header: string, format?: (n: number) => string) => import('../table.js').Column<Total>} */
const numberColumn = (name, header, format = formatCount) => ({
	name,
	header,
	num: true,
	width: 'min(13vw, 130px)',
	render: (td, t) => numberCell(td, format(t[name])),
})

/** @type {import('../table.js').Column<Total>[]} */
const columns = [
	{
		name: 'label',
		header: 'Name',
		showOnPhone: true,
		render: (td, t) => (t.name ? linkCell(td, t.name, historyUrl('', { task: t.name })) : setText(td, t.label)),
	},
	{ ...numberColumn('count', 'Total'), showOnPhone: true },
	{ ...numberColumn('acked', 'Acknowledged'), wideOnly: true },
	{
		...numberColumn('failed', 'Failed'),
		showOnPhone: true,
		render(td, t) {
			if (t.name && t.failed) linkCell(td, formatCount(t.failed), historyUrl('failed', { task: t.name }))
			else numberCell(td, formatCount(t.failed))
		},
	},
	numberColumn('cancelled', 'Cancelled'),
	numberColumn('mean', 'Mean duration', formatElapsed),
	numberColumn('max', 'Max duration', formatElapsed),
]

/**
 * @param {import('./history.js').Stream[]} streams
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function taskTotals(streams, query, signal) {
	let rows = /** @type {Total[]} */ ([])
	let order = { sort: 'count', descending: true }
	const reader = historyReader(streams, query, signal, {
		endpoint: 'tasks/totals',
		show(pages) {
			rows = addUp(pages)
			render()
		},
	})
	const table = virtualTable({
		label: 'Totals by name',
		columns,
		key: t => t.key + !t.failed, // a cell cannot change between a text and a link
		...order,
		onSort(sort, descending) {
			order = { sort, descending }
			table.reset()
			render()
		},
		empty: () => reader.emptyText('finished tasks'),
	})
	function render() {
		const value = (/** @type {Total} */ t) => t[order.sort] || 0
		rows.sort((a, b) => (order.descending ? -1 : 1) * (value(a) < value(b) ? -1 : +(value(a) > value(b))))
		table.show({ found: rows.length, rows })
	}
	await reader.start()
	return reader.layout(table.element)
}
