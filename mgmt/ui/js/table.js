// A virtualized table. Only the visible rows and a few around them are in the DOM.
import { h, setAttr, setText, syncChildren } from './dom.js'

/**
 * render updates a cell from a row. width is a CSS width. A column is hidden on phones unless showOnPhone is set, and
 * on medium screens if wideOnly is set. descending is its initial sort direction.
 * @template R
 * @typedef {{
 *   name: string,
 *   header: string,
 *   render: (td: HTMLElement, row: R) => void,
 *   num?: boolean,
 *   width?: string,
 *   showOnPhone?: boolean,
 *   wideOnly?: boolean,
 *   title?: string,
 *   descending?: boolean,
 *   unsortable?: boolean,
 * }} Column
 */

const overscanRows = 15

/**
 * Creates a table. It calls onSort when the user clicks a header, and onViewport with the range of rows that it needs.
 * @template R
 * @param {{
 *   label: string,
 *   columns: (Column<R> | false)[],
 *   key: (row: R) => string,
 *   sort: string,
 *   descending: boolean,
 *   onSort: (name: string, descending: boolean) => void,
 *   onViewport?: (from: number, count: number) => void,
 *   empty: () => (Node | string)[] | string,
 *   selected?: Set<string>,
 *   onSelect?: () => void,
 * }} options
 */
export function virtualTable(options) {
	/** @type {{found: number, from: number, rows: R[]}} */
	let all = { found: 0, from: 0, rows: [] }
	let shown = /** @type {R[]} */ ([])
	let orderFrozen = false
	let first = 0
	const columns = options.columns.filter(c => c !== false)
	const headers = columns.map(c =>
		h(
			c.num ? 'th.num' : 'th',
			{ scope: 'col', 'data-column': c.name, title: c.title, class: classes(c) },
			c.unsortable
				? c.header
				: h(
						'button.plain',
						{ type: 'button', onclick: () => sort(c) },
						c.header,
						h('i', { 'aria-hidden': 'true' }),
					),
		),
	)
	const selectAll = h('input', { type: 'checkbox', 'aria-label': 'Select visible rows' })
	const spacer = () => h('tr.space', { 'aria-hidden': 'true' }, h('td'))
	const above = spacer()
	const below = spacer()
	const body = h('tbody')
	const empty = h('div.empty')
	const grid = h(
		'table.virtual',
		{ 'aria-label': options.label },
		h(
			'colgroup',
			options.selected && h('col.select-row'),
			columns.map(c => {
				const col = h('col', { class: `${c.name} ${classes(c) ?? ''}` })
				if (c.width) col.style.width = c.width
				return col
			}),
		),
		h('thead', h('tr', options.selected && h('th.select-row', selectAll), headers)),
		h('tbody', above),
		body,
		h('tbody', below),
	)
	const box = h('div.virtual.box', { tabindex: -1 }, grid, empty)

	/** @param {Column<R>} c */
	function classes(c) {
		return (
			[c.num && 'num', !c.showOnPhone && 'wide-only', c.wideOnly && 'widest-only'].filter(Boolean).join(' ') ||
			null
		)
	}

	/** @param {Column<R>} c */
	function sort(c) {
		options.descending = options.sort === c.name ? !options.descending : !!c.num || !!c.descending
		options.sort = c.name
		orderFrozen = false
		updateSortIndicators()
		options.onSort(options.sort, options.descending)
	}
	function updateSortIndicators() {
		for (const th of headers)
			setAttr(
				th,
				'aria-sort',
				th.dataset.column !== options.sort ? null : options.descending ? 'descending' : 'ascending',
			)
	}

	/** @param {R} row */
	function create(row) {
		const key = options.key(row)
		const box =
			options.selected &&
			h('input', {
				type: 'checkbox',
				'aria-label': 'Select row',
				onchange: (/** @type {any} */ e) => {
					e.target.checked ? options.selected?.add(key) : options.selected?.delete(key)
					render()
					options.onSelect?.()
				},
			})
		return h(
			'tr',
			box && h('td.select-row', h('label', box)),
			columns.map(c => h('td', { class: classes(c) })),
		)
	}

	/**
	 * @param {HTMLTableRowElement} tr
	 * @param {R} row
	 */
	function update(tr, row) {
		let i = 0
		if (options.selected) {
			const isSelected = options.selected.has(options.key(row))
			const box = /** @type {HTMLInputElement} */ (tr.cells[i++].querySelector('input'))
			if (box.checked !== isSelected) box.checked = isSelected
			setAttr(tr, 'aria-selected', isSelected ? 'true' : null)
		}
		for (const c of columns) c.render(tr.cells[i++], row)
	}

	function render() {
		const rowHeight = parseFloat(getComputedStyle(box).getPropertyValue('--row')) || 32
		const start = Math.floor(box.scrollTop / rowHeight)
		const visibleRows = Math.ceil(box.clientHeight / rowHeight) + 1
		first = Math.max(0, start - overscanRows)
		const last = Math.min(all.found, start + visibleRows + overscanRows)
		options.onViewport?.(first, last - first)
		const from = Math.max(first, all.from)
		const to = Math.min(last, all.from + all.rows.length)
		const next = all.rows.slice(Math.max(0, from - all.from), Math.max(0, to - all.from))
		// Update the values but keep the order while the pointer or focus is on a row.
		if (orderFrozen && shown.length) {
			const fresh = new Map(next.map(r => [options.key(r), r]))
			const kept = shown.map(r => fresh.get(options.key(r)) ?? r)
			for (const r of kept) fresh.delete(options.key(r))
			shown = [...kept, ...[...fresh.values()].slice(0, Math.max(0, next.length - kept.length))]
		} else {
			shown = next
		}
		syncChildren(body, shown, options.key, create, update)
		above.style.height = `${Math.min(from, all.found) * rowHeight}px`
		below.style.height = `${Math.max(0, all.found - from - shown.length) * rowHeight}px`
		above.hidden = !from
		setAttr(grid, 'aria-rowcount', all.found + 1)
		empty.hidden = all.found > 0
		if (options.selected) {
			const selectedCount = shown.filter(r => options.selected?.has(options.key(r))).length
			selectAll.checked = selectedCount > 0 && selectedCount === shown.length
			selectAll.indeterminate = selectedCount > 0 && selectedCount < shown.length
		}
	}

	selectAll.addEventListener('change', () => {
		const rowHeight = body.rows[0]?.offsetHeight || 32
		const top = box.scrollTop - above.offsetHeight
		for (const r of shown.slice(
			Math.max(0, Math.round(top / rowHeight)),
			Math.floor((top + box.clientHeight) / rowHeight) - 1,
		))
			selectAll.checked ? options.selected?.add(options.key(r)) : options.selected?.delete(options.key(r))
		render()
		options.onSelect?.()
	})
	body.addEventListener('pointerenter', () => {
		orderFrozen = true
	})
	body.addEventListener('pointerleave', () => {
		orderFrozen = body.contains(document.activeElement)
		render()
	})
	body.addEventListener('focusin', () => {
		orderFrozen = true
	})
	body.addEventListener('focusout', () => {
		orderFrozen = body.matches(':hover')
	})
	box.addEventListener(
		'scroll',
		() => {
			orderFrozen = false
			render()
		},
		{ passive: true },
	)
	new ResizeObserver(render).observe(box)
	updateSortIndicators()

	return {
		element: box,
		/** @param {{found: number, from?: number, rows: R[]}} next */
		show(next) {
			if (next.found !== all.found) orderFrozen = false
			all = { from: 0, ...next }
			if (!all.found) empty.replaceChildren(...[options.empty()].flat())
			render()
		},
		/** Scrolls to the top, for a new set of rows. */
		reset() {
			orderFrozen = false
			box.scrollTop = 0
		},
		rows: () => all.rows,
	}
}

/**
 * Renders a link in a cell.
 * @param {HTMLElement} td
 * @param {string} label
 * @param {string} href
 */
export function linkCell(td, label, href) {
	const a = td.querySelector('a') ?? td.appendChild(h('a'))
	setText(a, label)
	setAttr(a, 'href', href)
	setAttr(td, 'title', label)
}

/**
 * Returns a column that shows a string field of each row, with the full text as a tooltip.
 * @param {string} name
 * @param {string} header
 * @returns {Column<any>}
 */
export const textColumn = (name, header) => ({
	name,
	header,
	render(td, row) {
		setText(td, row[name] ?? '')
		setAttr(td, 'title', row[name])
	},
})

/**
 * Renders a number in a cell. Zero is dimmed.
 * @param {HTMLElement} td
 * @param {string} label
 */
export function numberCell(td, label) {
	setText(td, label)
	td.classList.toggle('zero', label === '0')
}
