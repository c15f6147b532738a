// A row of panels, each with a title and labelled values.
import { h, setText, syncChildren } from './dom.js'
import { renderCell } from './live-table.js'

/**
 * The values of a panel by label. A value that is false or null is omitted.
 * @typedef {Record<string, import('./live-table.js').Cell | false | null>} Facts
 */

/**
 * Updates a description list in place, so that focus and selection survive.
 * @param {Element} list
 * @param {Facts} facts
 */
function showFacts(list, facts) {
	const items = Object.entries(facts).flatMap(([label, cell]) =>
		cell ? ['dt', 'dd'].map(tag => ({ tag, label, cell })) : [],
	)
	syncChildren(
		list,
		items,
		i => i.tag + i.label + typeof i.cell,
		i => h(i.tag),
		(e, i) => (i.tag === 'dt' ? setText(e, i.label) : renderCell(e, i.cell)),
	)
}

export function factPanels() {
	const element = h('div.work', { hidden: true })
	return {
		element,
		/** @param {Record<string, Facts | null>} all by title; null omits a panel */
		show(all) {
			const panels = Object.entries(all).filter(([, facts]) => facts)
			element.hidden = !panels.length
			syncChildren(
				element,
				panels,
				([title]) => title,
				([title]) => h('section.box', h('h2', title), h('dl.properties')),
				(e, [, facts]) => showFacts(e.lastElementChild, facts ?? {}),
			)
		},
	}
}
