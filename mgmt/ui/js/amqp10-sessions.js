// The sessions and links of an AMQP 1.0 connection.
import { apiPath, get } from './api.js'
import { confirmCancelConsumer } from './destructive.js'
import { h } from './dom.js'
import { formatCount } from './format.js'
import { liveTable } from './live-table.js'
import { link } from './location.js'

/** @typedef {[string, (row: any) => import('./live-table.js').Cell]} Column */

/** @type {Column[]} */
const identityColumns = [
	['Session#', l => String(l.session)],
	['Handle#', l => String(l.handle)],
	['Name', l => l.link_name],
]

/** @type {Column[]} */
const flowColumns = [
	['Credit#', l => formatCount(l.credit)],
	['Delivery count#', l => formatCount(l.delivery_count)],
]

/**
 * Identifies a link. A client may reuse a handle for a link whose cells are of another kind.
 * @param {any} l
 */
const linkKey = l => JSON.stringify([l.session, l.handle, l.link_name, l.queue_name])

/**
 * Reports whether an outgoing link has a consumer. The links for management and direct reply-to have none.
 * @param {{queue_name: string}} l
 */
const consumes = l => l.queue_name !== '' && !l.queue_name.startsWith('amq.rabbitmq.reply-to')

/** @param {{name: string, value: any}} filter */
function formatFilter({ name, value }) {
	const entry = (/** @type {any} */ e) => (e?.key === undefined ? e : `${e.key} = ${e.value}`)
	return `${name}: ${Array.isArray(value) ? value.map(entry).join(', ') : value}`
}

/**
 * Creates the tables of an AMQP 1.0 connection.
 * @param {{name: string, vhost: string}} connection
 * @param {string} client the connection's title
 * @param {AbortSignal} signal
 */
export function connectionSessions({ name, vhost }, client, signal) {
	const sessions = liveTable({
		title: 'Sessions',
		empty: 'No sessions.',
		key: (/** @type {any} */ s) => String(s.channel_number),
		columns: [
			['Session#', s => String(s.channel_number)],
			['Incoming links#', s => formatCount(s.incoming_links.length)],
			['Outgoing links#', s => formatCount(s.outgoing_links.length)],
			['Unsettled deliveries#', s => formatCount(s.outgoing_unsettled_deliveries)],
			['Incoming window#', s => formatCount(s.incoming_window)],
			['Remote incoming window#', s => formatCount(s.remote_incoming_window)],
		],
	})
	const incoming = liveTable({
		title: 'Incoming links (publishers)',
		empty: 'No incoming links.',
		key: linkKey,
		columns: [
			...identityColumns,
			['Target address', l => l.target_address ?? '(set by each message)'],
			['Settle mode', l => l.snd_settle_mode],
			...flowColumns,
			['Unconfirmed#', l => formatCount(l.unconfirmed_messages)],
		],
	})
	const cancel = (/** @type {any} */ l) =>
		confirmCancelConsumer({
			vhost,
			queue: l.queue_name,
			channel: `${name} (${l.session})`,
			tag: String(l.handle),
			client,
			unacked: l.unsettled_deliveries,
			isLink: true,
		}).then(reload)
	const outgoing = liveTable({
		title: 'Outgoing links (consumers)',
		empty: 'No outgoing links.',
		key: linkKey,
		columns: [
			...identityColumns,
			[
				'Source address',
				l =>
					consumes(l) ? { text: l.source_address, href: link('queues', vhost, l.queue_name) } : l.source_address,
			],
			['Settle mode', l => (l.send_settled ? 'settled' : 'unsettled')],
			['Filters', l => l.filter.map(formatFilter).join('; ') || '–'],
			...flowColumns,
			['Unsettled#', l => formatCount(l.unsettled_deliveries)],
			['Actions', l => (consumes(l) ? { text: 'Cancel…', onClick: () => cancel(l) } : '')],
		],
	})
	/** Updates the tables, and returns the number of unsettled deliveries. */
	async function reload() {
		/** @type {any[]} */
		const all = await get(apiPath`connections/${name}/sessions`, { signal })
		const links = (/** @type {string} */ field) =>
			all.flatMap(s => s[field].map((/** @type {any} */ l) => ({ ...l, session: s.channel_number })))
		sessions.show(all)
		incoming.show(links('incoming_links'))
		outgoing.show(links('outgoing_links'))
		return all.reduce((n, s) => n + s.outgoing_unsettled_deliveries, 0)
	}
	return { element: h('div', sessions.element, incoming.element, outgoing.element), reload }
}
