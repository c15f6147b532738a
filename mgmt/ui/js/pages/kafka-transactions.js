// The list of open Kafka transactions.
import { pageHeader } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDuration, pluralize } from '../format.js'
import { poll, watch } from '../live.js'
import { liveTable } from '../live-table.js'
import { scope } from '../location.js'
import { notify } from '../notifications.js'
import { hasPermission, session } from '../session.js'
import { listTabs } from '../streams/common.js'

/**
 * A transaction that no coordinator reports has no transactional ID, and one stream.
 * @typedef {{
 *   transactional_id: string | null,
 *   vhost: string,
 *   state: string,
 *   producer_id: number,
 *   age_ms: number,
 *   timeout_ms: number | null,
 *   streams: string[],
 * }} Transaction
 */

const badges = /** @type {Record<string, [string, string]>} */ ({
	Ongoing: ['ok', 'Ongoing'],
	PrepareCommit: ['idle', 'Committing'],
	PrepareAbort: ['idle', 'Aborting'],
	Hanging: ['bad', 'Hanging'],
	Unknown: ['warn', 'No coordinator'],
})

const maxNamedStreams = 3

/** @param {Transaction} t */
function nameStreams({ streams }) {
	const more = streams.length - maxNamedStreams
	return (streams.slice(0, maxNamedStreams).join(', ') || 'none') + (more > 0 ? ` and ${formatCount(more)} more` : '')
}

/** @param {Transaction} t */
const mayAbort = t =>
	t.transactional_id === null
		? t.state === 'Hanging' && hasPermission('configure', t.vhost, t.streams[0])
		: t.state === 'Ongoing' && hasPermission('write', t.vhost, t.transactional_id)

/** @param {Transaction} t */
function confirmAbort({ transactional_id: id, vhost, producer_id: producer, streams: [stream] }) {
	return showDialog({
		title: `Abort the transaction of ${id ?? `producer ${producer}`}?`,
		danger: true,
		confirm: 'Abort transaction',
		body: h(
			'p',
			h('b', `Its records ${id === null ? `in ${stream}` : 'and offsets'} will be discarded permanently.`),
			id === null
				? ' Other streams may already have committed their part of the transaction.'
				: ' This applies to the transaction that is open when you confirm. Its producer gets an error.',
		),
		async onSubmit() {
			await request(
				'DELETE',
				id === null
					? apiPath`leveret/kafka/hanging-transactions/${vhost}/${stream}/${String(producer)}`
					: apiPath`leveret/kafka/transactions/${vhost}/${id}`,
			)
			notify('Aborted the transaction.')
		},
	})
}

/** @type {import('../location.js').Page} */
export default async function page(main, { signal }) {
	const subtitle = h('span')
	const table = liveTable({
		title: 'Open transactions',
		empty: 'No open transactions.',
		// The last cell cannot change between a text and a button, so the row is replaced.
		key: (/** @type {Transaction} */ t) =>
			JSON.stringify([t.vhost, t.producer_id, t.transactional_id ?? t.streams, mayAbort(t)]),
		columns: [
			['Transactional ID', t => t.transactional_id ?? 'unknown'],
			!scope.vhost && session.vhosts.length > 1 && ['Virtual host', t => t.vhost],
			['State', t => badges[t.state]],
			['Age#', t => formatDuration(t.age_ms)],
			['Timeout#', t => (t.timeout_ms === null ? '–' : formatDuration(t.timeout_ms))],
			['Producer ID', t => String(t.producer_id)],
			['Streams', nameStreams],
			['Action', t => (mayAbort(t) ? { text: 'Abort…', onClick: () => abort(t) } : '–')],
		],
	})
	/** @param {Transaction} t */
	async function abort(t) {
		if (await confirmAbort(t)) await reload()
	}
	async function reload() {
		const all = await get(`leveret/kafka/transactions${scope.vhost ? apiPath`/${scope.vhost}` : ''}`, { signal })
		setText(subtitle, `${pluralize(all.length, 'open transaction')}${scope.vhost ? ` in ${scope.vhost}` : ''}`)
		table.show(all)
	}
	watch({ limit: 1 })
	await reload()
	main.append(pageHeader('Kafka transactions', subtitle), listTabs('#/kafka/transactions'), table.element)
	poll(signal, reload)
}
