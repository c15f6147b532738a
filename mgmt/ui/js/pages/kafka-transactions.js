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
 *   outcome_lost: boolean,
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
		? t.state === 'Hanging' && t.producer_id >= 0 && hasPermission('configure', t.vhost, t.streams[0])
		: t.state === 'Ongoing' && hasPermission('write', t.vhost, t.transactional_id)

/** @param {Transaction} t */
const mayCommit = t => t.outcome_lost && hasPermission('configure', t.vhost, t.streams[0])

/** @param {Transaction} t */
function confirmCommit({ vhost, producer_id: id, streams: [stream] }) {
	const producer = id < 0 ? 'all' : String(id)
	return showDialog({
		title: `Commit the transactions of ${id < 0 ? 'all producers' : `producer ${id}`}?`,
		danger: true,
		confirm: 'Commit transactions',
		body: h(
			'p',
			h('b', `Consumers of ${stream} may receive aborted records.`),
			' A recovery has lost the outcomes of these transactions.',
		),
		async onSubmit() {
			await request('POST', apiPath`leveret/kafka/hanging-transactions/${vhost}/${stream}/${producer}/commit`)
			notify('Committed the transactions.')
		},
	})
}

/** @param {Transaction} t */
function confirmAbort({ transactional_id: id, vhost, producer_id: producer, streams: [stream], outcome_lost: lost }) {
	return showDialog({
		title: `Abort the transaction of ${id ?? `producer ${producer}`}?`,
		danger: true,
		confirm: 'Abort transaction',
		body: h(
			'p',
			h('b', `Its records ${id === null ? `in ${stream}` : 'and offsets'} will be discarded permanently.`),
			lost ? ' These are all that the producer wrote before the recovery, including committed ones.' : '',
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
			JSON.stringify([t.vhost, t.producer_id, t.transactional_id ?? t.streams, mayAbort(t), t.outcome_lost]),
		columns: [
			['Transactional ID', t => t.transactional_id ?? 'unknown'],
			!scope.vhost && session.vhosts.length > 1 && ['Virtual host', t => t.vhost],
			['State', t => (t.outcome_lost ? ['bad', 'Outcome lost'] : badges[t.state])],
			['Age#', t => formatDuration(t.age_ms)],
			['Timeout#', t => (t.timeout_ms === null ? '–' : formatDuration(t.timeout_ms))],
			['Producer ID', t => String(t.producer_id)],
			['Streams', nameStreams],
			['Recovery', t => (mayCommit(t) ? { text: 'Commit…', onClick: () => commit(t) } : '–')],
			['Action', t => (mayAbort(t) ? { text: 'Abort…', onClick: () => abort(t) } : '–')],
		],
	})
	/** @param {Transaction} t */
	async function abort(t) {
		if (await confirmAbort(t)) await reload()
	}
	/** @param {Transaction} t */
	async function commit(t) {
		if (await confirmCommit(t)) await reload()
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
