// What MQTT and STOMP connections have in addition to others: a client ID, a session and subscriptions.
import { apiPath, get } from '../api.js'
import { h } from '../dom.js'
import { clientId, formatCount, formatDuration } from '../format.js'
import { liveTable } from '../live-table.js'
import { link } from '../location.js'

/**
 * @typedef {{
 *   destination: string,
 *   queue: string,
 *   id: string | null,
 *   ack: string | null,
 *   qos: number | null,
 *   no_local: boolean,
 *   retain_as_published: boolean,
 * }} Subscription
 */
/**
 * @typedef {{
 *   name: string,
 *   vhost: string,
 *   protocol: string,
 *   client_properties?: {client_id?: string},
 *   mqtt?: {
 *     clean_sess: boolean,
 *     session_expiry_interval: number,
 *     prefetch: number,
 *     will: {topic: string, qos: number, retain: boolean, delay: number} | null,
 *   },
 *   stomp?: {session_id: string},
 * }} Connection
 */

/** The session expiry interval that means forever. */
const neverExpires = 0xffffffff

/**
 * Returns the labels and values that describe an MQTT or STOMP session.
 * @param {Connection} c
 * @returns {Record<string, string>}
 */
export function sessionProperties(c) {
	if (!c.mqtt) return c.stomp ? { 'Session ID': c.stomp.session_id } : {}
	const { will, session_expiry_interval: expiry } = c.mqtt
	const willDetails = will && [
		will.topic,
		`QoS ${will.qos}`,
		will.retain && 'retained',
		will.delay > 0 && `delayed by ${formatDuration(will.delay * 1000)}`,
	]
	return {
		'Client ID': clientId(c) ?? '',
		'Clean start': c.mqtt.clean_sess ? 'yes' : 'no',
		'Session expiry': expiry === neverExpires ? 'never' : expiry ? formatDuration(expiry * 1000) : 'on disconnect',
		Will: willDetails?.filter(Boolean).join(', ') ?? 'none',
		Prefetch: String(c.mqtt.prefetch),
	}
}

/** @param {Subscription} s */
const formatOptions = s =>
	[s.no_local && 'No Local', s.retain_as_published && 'Retain As Published'].filter(Boolean).join(', ') || '–'

/**
 * Creates the table of a connection's subscriptions.
 * @param {Connection} connection
 * @param {AbortSignal} signal
 */
export function connectionSubscriptions({ name, vhost, mqtt }, signal) {
	const table = liveTable({
		title: 'Subscriptions',
		empty: 'No subscriptions.',
		key: (/** @type {Subscription} */ s) => JSON.stringify([s.destination, s.id, s.queue]),
		columns: [
			[mqtt ? 'Topic filter' : 'Destination', s => s.destination],
			mqtt ? ['QoS#', s => String(s.qos)] : ['Ack mode', s => s.ack ?? ''],
			!!mqtt && ['Options', formatOptions],
			['ID', s => s.id ?? '–'],
			['Queue', s => (s.queue ? { text: s.queue, href: link('queues', vhost, s.queue) } : '–')],
		],
	})
	let all = /** @type {Subscription[]} */ ([])
	const filter = h('input', {
		type: 'search',
		'aria-label': 'Filter subscriptions',
		spellcheck: 'false',
		hidden: true,
		oninput: () => render(),
	})
	table.element.querySelector('h2')?.after(filter)
	function render() {
		const text = filter.value.trim().toLowerCase()
		const matching = all.filter(s => s.destination.toLowerCase().includes(text))
		filter.hidden = all.length < 12 && !text
		filter.placeholder = `Filter ${formatCount(all.length)} subscriptions`
		table.show(matching, text ? 'No matching subscriptions.' : undefined)
	}
	async function reload() {
		all = await get(apiPath`leveret/connections/${name}/subscriptions`, { signal })
		render()
	}
	return { element: table.element, reload }
}
