// The filter above a list: a search field, and a button that treats its text as a regular expression.
import { h, setAttr, setText } from './dom.js'
import { updateQuery } from './location.js'

/**
 * Creates the filter. It keeps its state in the query parameters name and use_regex, as RabbitMQ's API names them.
 * @param {string} label
 * @param {string} placeholder
 * @param {URLSearchParams} query
 * @param {() => void} onChange
 */
export function nameFilter(label, placeholder, query, onChange) {
	const state = { text: query.get('name') ?? '', isRegex: query.get('use_regex') === 'true' }
	const errorText = h('span.error', { role: 'alert' })
	const update = () => {
		state.text = field.value
		setAttr(toggle, 'aria-pressed', String(state.isRegex))
		updateQuery({ name: state.text, use_regex: state.isRegex ? 'true' : '' })
		onChange()
	}
	const field = h('input', {
		type: 'search',
		placeholder,
		'aria-label': label,
		value: state.text,
		spellcheck: 'false',
		oninput: update,
	})
	const toggle = h(
		'button.chip',
		{
			type: 'button',
			title: 'Match the filter as a regular expression',
			'aria-pressed': String(state.isRegex),
			onclick() {
				state.isRegex = !state.isRegex
				update()
			},
		},
		'Regex',
	)
	return {
		element: h('span.name-filter', field, toggle, errorText),
		state,
		/** @param {boolean} isInvalid */
		setInvalid(isInvalid) {
			setAttr(field, 'aria-invalid', isInvalid ? 'true' : null)
			setText(errorText, isInvalid ? 'Invalid regular expression' : '')
		},
	}
}
