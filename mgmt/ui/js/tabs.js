// Tabs within a page. Each tab has its own URL, and a signal that aborts when the user leaves the tab.
import { h, setAttr, setChildren, setText } from './dom.js'
import { formatCount } from './format.js'

/**
 * A tab with isRelevant is offered only while that returns true, or while the user is on it.
 * @typedef {{
 *   name: string,
 *   label: string,
 *   render: (signal: AbortSignal) => Node | Promise<Node>,
 *   isRelevant?: () => boolean,
 * }} Tab
 */

/**
 * @param {string} baseUrl the URL of the first tab
 * @param {string | undefined} initialTab
 * @param {AbortSignal} signal
 * @param {(Tab | false | null)[]} all
 */
export function createTabs(baseUrl, initialTab, signal, all) {
	const tabs = /** @type {Tab[]} */ (all.filter(Boolean))
	const body = h('div', { role: 'tabpanel', tabindex: -1 })
	let controller = new AbortController()
	const buttons = tabs.map(t =>
		h(
			'button.plain',
			{
				type: 'button',
				role: 'tab',
				'data-tab': t.name,
				onclick: () => {
					history.replaceState(null, '', t === tabs[0] ? baseUrl : `${baseUrl}/${t.name}`)
					show(t)
				},
			},
			t.label,
			h('small'),
		),
	)
	/** @param {Tab} t */
	const isRelevant = t => t.isRelevant?.() ?? true
	/** Shows the tabs that have become relevant, and hides the others. */
	function update() {
		buttons.forEach((b, i) => setAttr(b, 'hidden', !isRelevant(tabs[i]) && b.ariaSelected !== 'true'))
	}
	/** @param {Tab} t */
	async function show(t) {
		controller.abort()
		controller = new AbortController()
		const tabSignal = controller.signal
		buttons.forEach(b => {
			const isSelected = b.dataset.tab === t.name
			setAttr(b, 'aria-selected', String(isSelected))
			setAttr(b, 'tabindex', isSelected ? 0 : -1)
		})
		update()
		const content = await t.render(tabSignal)
		if (!tabSignal.aborted) setChildren(body, content)
	}
	signal.addEventListener('abort', () => controller.abort())
	const list = h('div.tabs', { role: 'tablist' }, buttons)
	list.addEventListener('keydown', e => {
		const visible = buttons.filter(b => !b.hidden)
		const i = visible.indexOf(/** @type {any} */ (document.activeElement))
		const to = { ArrowRight: i + 1, ArrowLeft: i - 1 }[e.key]
		if (to === undefined || i < 0) return
		const next = visible.at(to % visible.length)
		next?.focus()
		next?.click()
	})
	show(tabs.find(t => t.name === initialTab && isRelevant(t)) ?? tabs[0])
	return {
		element: h('div', list, body),
		update,
		/**
		 * @param {string} name
		 * @param {number} n
		 */
		setCount(name, n) {
			const b = buttons.find(b => b.dataset.tab === name)
			if (b) setText(/** @type {Element} */ (b.lastElementChild), formatCount(n))
		},
	}
}
