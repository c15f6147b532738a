// A list that is polled from the API, and sorted and filtered in the browser.
import { escapeInvisible } from './dom.js'
import { exportMenuItems } from './export.js'
import { updateQuery } from './location.js'
import { menu } from './menu.js'
import { nameFilter } from './name-filter.js'
import { virtualTable } from './table.js'

/**
 * load fetches the rows, searchTexts returns what the filter searches, and value the sort key of a column.
 * @template R
 * @typedef {{
 *   label: string,
 *   load: (signal: AbortSignal) => Promise<R[]>,
 *   interval?: number,
 *   columns: (import('./table.js').Column<R> | false)[],
 *   key: (row: R) => string,
 *   value: (row: R, column: string) => string | number,
 *   searchTexts: (row: R) => string[],
 *   arrange?: (rows: R[]) => R[],
 *   sort: string,
 *   descending?: boolean,
 *   empty: () => (Node | string)[] | string,
 *   onLoad?: (all: R[]) => void,
 *   onError?: (err: any) => void,
 * }} ListSource
 */

/**
 * @template R
 * @param {ListSource<R>} source
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export function polledList(source, query, signal) {
	let all = /** @type {R[]} */ ([])
	let timer = 0
	let failure = '' // why the last load has failed
	const sortOrder = {
		sort: query.get('sort') ?? source.sort,
		descending: query.has('sort') ? query.has('desc') : !!source.descending,
	}
	const filter = nameFilter(`Filter ${source.label.toLowerCase()}`, 'Filter', query, () => {
		grid.reset()
		render()
	})
	const grid = virtualTable({
		...source,
		...sortOrder,
		empty: () => failure || (filter.state.text ? 'Nothing matches this filter.' : source.empty()),
		onSort(sort, descending) {
			Object.assign(sortOrder, { sort, descending })
			updateQuery({ sort, desc: descending ? 1 : undefined })
			grid.reset()
			render()
		},
	})
	function filteredRows() {
		const { text, isRegex } = filter.state
		let matches = (/** @type {string} */ s) => s.toLowerCase().includes(text.toLowerCase())
		try {
			const pattern = isRegex && new RegExp(text, 'i')
			if (pattern) matches = s => pattern.test(s)
			filter.setInvalid(false)
		} catch {
			filter.setInvalid(true)
			return []
		}
		return all.filter(r => source.searchTexts(r).some(matches))
	}
	const moreMenu = menu({ label: '⋯', name: 'Export list', plain: true }, () =>
		exportMenuItems(source.label.toLowerCase(), () => /** @type {any[]} */ (filteredRows())),
	)
	function render() {
		const direction = sortOrder.descending ? -1 : 1
		const matching = filteredRows()
		const sorted = matching
			.map(r => ({ r, v: source.value(r, sortOrder.sort) }))
			.sort((a, b) => direction * (a.v < b.v ? -1 : a.v > b.v ? 1 : 0))
			.map(s => s.r)
		const rows = source.arrange ? source.arrange(sorted) : sorted
		grid.show({ found: rows.length, rows })
	}
	async function load() {
		clearTimeout(timer)
		const startedAt = Date.now()
		if (!document.hidden) {
			try {
				all = await source.load(signal)
				failure = ''
				source.onLoad?.(all)
				render()
			} catch (err) {
				if (signal.aborted) return
				failure = escapeInvisible(/** @type {Error} */ (err).message)
				source.onError?.(err)
				render()
			}
		}
		// Poll less often if the request is slow.
		if (!signal.aborted) timer = setTimeout(load, Math.max(source.interval ?? 5000, (Date.now() - startedAt) * 10))
	}
	signal.addEventListener('abort', () => clearTimeout(timer))
	load()
	return { field: filter.element, element: grid.element, menu: moreMenu.element, load, render }
}
