// A button with a drop-down menu.
import { h, setChildren } from './dom.js'

/**
 * disabled is the reason why the item is unavailable; a phoneOnly item appears only on narrow screens. An item with
 * href is a link that opens in a new tab.
 * @typedef {{
 *   text: string,
 *   onSelect?: () => void,
 *   href?: string,
 *   checked?: boolean,
 *   danger?: boolean,
 *   disabled?: string,
 *   phoneOnly?: boolean,
 * }} MenuItem
 */

let lastId = 0

/**
 * @param {{label: string, name?: string, plain?: boolean}} button
 * @param {() => (MenuItem | string | false | null)[]} items called each time the menu opens; a string is a heading
 */
export function menu({ label, name, plain }, items) {
	const id = `menu-${++lastId}`
	const list = h('div.menu', { id, role: 'menu', popover: true })
	const button = h(
		'button',
		{ type: 'button', popovertarget: id, 'aria-haspopup': 'menu', 'aria-label': name ?? null, title: name ?? null },
		label,
	)
	const entries = () => /** @type {HTMLElement[]} */ ([...list.querySelectorAll('button, a')])
	if (plain) button.classList.add('plain')
	list.addEventListener('beforetoggle', e => {
		if (/** @type {ToggleEvent} */ (e).newState !== 'open') return
		// Position the menu before it is shown, or a click could hit the wrong item.
		const buttonRect = button.getBoundingClientRect()
		Object.assign(list.style, {
			top: `${buttonRect.bottom + 4}px`,
			right: `${Math.max(8, document.documentElement.clientWidth - buttonRect.right)}px`,
			left: 'auto',
		})
		setChildren(
			list,
			items().map(item => {
				if (!item) return null
				if (typeof item === 'string') return h('p', item)
				if (item.href)
					return h(
						'a.button',
						{ role: 'menuitem', href: item.href, target: '_blank', onclick: () => list.hidePopover() },
						item.text,
					)
				const b = h(
					'button.plain',
					{
						type: 'button',
						role: item.checked === undefined ? 'menuitem' : 'menuitemcheckbox',
						'aria-checked': item.checked === undefined ? null : String(item.checked),
						disabled: !!item.disabled,
						title: item.disabled,
					},
					item.text,
					item.disabled && h('small', item.disabled),
				)
				if (item.danger) b.classList.add('danger')
				if (item.phoneOnly) b.classList.add('phone-only')
				b.addEventListener('click', () => {
					list.hidePopover()
					item.onSelect?.()
				})
				return b
			}),
		)
	})
	list.addEventListener('toggle', e => {
		if (/** @type {ToggleEvent} */ (e).newState !== 'open') return
		const menuRect = list.getBoundingClientRect()
		if (menuRect.bottom > innerHeight - 8) list.style.top = `${Math.max(8, innerHeight - menuRect.height - 8)}px`
		if (menuRect.left < 8) Object.assign(list.style, { left: '8px', right: 'auto' })
		entries()[0]?.focus()
	})
	list.addEventListener('keydown', e => {
		const all = entries()
		const i = all.indexOf(/** @type {any} */ (document.activeElement))
		const to = { ArrowDown: i + 1, ArrowUp: i - 1, Home: 0, End: all.length - 1 }[e.key]
		if (to === undefined) return
		e.preventDefault()
		all.at(to % all.length)?.focus()
	})
	return { element: h('span.dropdown', button, list), button }
}
