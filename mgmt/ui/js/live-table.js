// A titled table for a few hundred rows that are polled. Cells change in place, so focus and selection survive.
import { tableFrame } from './admin.js'
import { h, setAttr, setText, statusBadge, syncChildren, updateBadge } from './dom.js'
import { formatCount } from './format.js'

/**
 * A cell is text, a link, a button, or a status badge with its severity and label. Updates do not change its kind.
 * @typedef {string | {text: string, href: string} | {text: string, onClick: () => void} | [string, string]} Cell
 */

/** The default number of rows that a table shows. */
export const maxRows = 200

/**
 * @param {HTMLElement} td
 * @param {Cell} cell
 */
export function renderCell(td, cell) {
	if (typeof cell === 'string') return setText(td, cell)
	if (Array.isArray(cell)) return updateBadge(td.firstElementChild ?? td.appendChild(statusBadge(...cell)), ...cell)
	if ('onClick' in cell) {
		const button = td.querySelector('button') ?? td.appendChild(h('button.small', { type: 'button' }))
		button.onclick = cell.onClick
		return setText(button, cell.text)
	}
	const a = td.firstElementChild ?? td.appendChild(h('a'))
	setText(a, cell.text)
	setAttr(a, 'href', cell.href)
}

/**
 * @template R
 * @param {{
 *   title: string,
 *   empty: string,
 *   key: (row: R) => string,
 *   columns: ([string, (row: R) => Cell] | false)[],
 *   limit?: number,
 * }} options each column has a header, in which a trailing # marks a number, and a function that returns its cell
 */
export function liveTable({ title, empty, key, columns: all, limit = maxRows }) {
	const columns = all.filter(c => c !== false)
	const body = h('tbody')
	const note = h('p.muted')
	const element = tableFrame(
		columns.map(([header]) => header),
		body,
	)
	const scroller = /** @type {HTMLElement} */ (element.firstElementChild)
	setAttr(/** @type {Element} */ (body.parentElement), 'aria-label', title)
	element.classList.add('live-table')
	element.prepend(h('h2', title))
	element.append(note)
	return {
		element,
		/**
		 * @param {R[]} rows
		 * @param {string} [emptyText] replaces the usual text for a table without rows
		 */
		show(rows, emptyText = empty) {
			syncChildren(
				body,
				rows.slice(0, limit),
				key,
				() =>
					h(
						'tr',
						columns.map(([header]) => h(header.endsWith('#') ? 'td.num' : 'td')),
					),
				(tr, row) => columns.forEach(([, cell], i) => renderCell(tr.cells[i], cell(row))),
			)
			scroller.hidden = !rows.length
			note.hidden = rows.length > 0 && rows.length <= limit
			setText(note, rows.length ? `Only the first ${formatCount(limit)} rows are shown.` : emptyText)
		},
	}
}
