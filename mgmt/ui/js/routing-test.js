// The "Test routing" form. It shows the queues that a message would reach while the user types.
import { apiPath, request } from './api.js'
import { parsePairs } from './dialogs/pairs.js'
import { h, setChildren } from './dom.js'
import { formatList, pluralize } from './format.js'

/**
 * @typedef {{
 *   queues: string[],
 *   exchanges: string[],
 *   via?: {queue: string, exchange: string, routing_key: string, properties_key: string}[],
 * }} RouteResult
 */

/**
 * @param {string} vhost
 * @param {() => string} exchange
 * @param {(a: RouteResult) => void} onResult
 * @param {string} [key]
 * @param {...Node} leadingControls controls to show before the fields; if there are any, the result also lists the
 *   queue names
 */
export function routeTest(vhost, exchange, onResult, key = '', ...leadingControls) {
	const status = h('b.answer', { role: 'status' })
	const field = h('input.code', {
		placeholder: 'routing key',
		'aria-label': 'Routing key',
		value: key,
		spellcheck: 'false',
	})
	const header = h('input', { placeholder: 'header = value', 'aria-label': 'Header', spellcheck: 'false' })
	let timer = 0
	let requestId = 0
	let touched = !!key
	const runTest = async () => {
		const currentId = ++requestId
		if (!touched) return
		try {
			const result = await request(
				'POST',
				apiPath`leveret/exchanges/${vhost}/${exchange() || 'amq.default'}/route`,
				{ routing_key: field.value, headers: parsePairs(header.value) },
			)
			if (currentId !== requestId) return
			const n = result.queues.length
			setChildren(
				status,
				n
					? `Routes to ${pluralize(n, 'queue')}` +
							(leadingControls.length ? ': ' + formatList(result.queues, 4) : '')
					: 'Unroutable: no binding matches',
			)
			status.classList.toggle('error', !n)
			onResult(result)
		} catch (err) {
			if (currentId === requestId) setChildren(status, /** @type {Error} */ (err).message)
		}
	}
	const element = h(
		'form.tools.test',
		{ onsubmit: (/** @type {Event} */ e) => e.preventDefault() },
		h('b', 'Test routing'),
		leadingControls,
		field,
		header,
		status,
	)
	element.addEventListener('input', () => {
		touched = true
		clearTimeout(timer)
		timer = setTimeout(runTest, 200)
	})
	runTest()
	return element
}
