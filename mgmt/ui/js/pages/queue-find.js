// The "Find by ID" tab of a queue. It finds the messages with an ID in the queue and in its history stream, cancels
// those that wait, and replays finished ones.
import { ApiError, apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDateTime, formatSize, formatTime, pluralize } from '../format.js'
import { runRedrive } from '../jobs.js'
import { poll } from '../live.js'
import { liveTable } from '../live-table.js'
import { updateQuery } from '../location.js'
import { notify } from '../notifications.js'
import { bodyPreview, messageDetails } from './messages.js'
import { payloadBytes } from '../payload.js'
import { hasPermission } from '../session.js'

/**
 * outcome is null while the message is in the queue. Otherwise seq is its position in the history stream.
 * @typedef {import('./messages.js').Message & {
 *   attempts: number,
 *   outcome: {result: string, finished_at: number | null} | null,
 * }} Match
 */
/**
 * @typedef {{
 *   items: Match[],
 *   truncated: boolean,
 *   unindexed: number,
 *   history: {stream: string, unindexed: number, error: string | null} | null,
 *   warning?: string,
 * }} Found
 */
/** @typedef {{vhost: string, queue: string, id: string}} Search */

const maxMatches = 50 // in the queue, and again in the history stream
const maxCountedMatches = 500 // the highest limit of the API
const maxBodyBytes = 16_000

/** The badge of each state in the queue, and of each result in the history stream. */
const badges = /** @type {Record<string, [string, string]>} */ ({
	scheduled: ['note', 'Scheduled'],
	ready: ['idle', 'Ready'],
	retrying: ['note', 'Waiting for retry'],
	unacknowledged: ['idle', 'Unacknowledged'],
	finished: ['idle', 'Finishing'],
	acked: ['ok', 'Finished: acknowledged'],
	rejected: ['warn', 'Finished: rejected'],
	expired: ['warn', 'Finished: expired'],
	maxlen: ['warn', 'Finished: length limit'],
	delivery_limit: ['warn', 'Finished: delivery limit'],
	cancelled: ['idle', 'Finished: cancelled'],
})

/** @param {Match} m */
const isCancellable = m => ['scheduled', 'ready', 'retrying'].includes(m.state)

/** @param {Match} m */
const describeTime = m =>
	m.outcome?.finished_at
		? `finished ${formatDateTime(m.outcome.finished_at)}`
		: m.due_at
			? `due ${formatDateTime(m.due_at)}`
			: '–'

/** @param {Match} m */
const describeConsumer = m =>
	m.client_name && m.client_name !== m.consumer ? `${m.client_name} (${m.consumer})` : (m.consumer ?? '–')

/**
 * @param {Search} s
 * @param {Record<string, string>} [params]
 */
const messagesPath = ({ vhost, queue, id }, params) =>
	apiPath`leveret/queues/${vhost}/${queue}/messages` + '?' + new URLSearchParams({ id, ...params })

/**
 * @param {Search} s
 * @param {number} limit
 * @param {number} bodyBytes
 * @param {AbortSignal} signal
 * @returns {Promise<Found>}
 */
const find = (s, limit, bodyBytes, signal) =>
	get(messagesPath(s, { limit: String(limit), truncate: String(bodyBytes) }), { signal })

/**
 * Cancels the waiting messages with an ID after a confirmation, which shows how many there are now.
 * @param {Search} s
 */
const confirmCancel = s =>
	showDialog({
		title: 'Cancel the messages with this ID?',
		danger: true,
		confirm: 'Cancel messages',
		cancelLabel: 'Keep messages',
		body: h('p.code.preview', s.id),
		async review(_, signal) {
			const found = await find(s, maxCountedMatches, 0, signal)
			const queued = found.items.filter(m => !m.outcome)
			const waiting = queued.filter(isCancellable).length
			const held = queued.filter(m => m.state === 'unacknowledged').length
			const isPartial = found.truncated && queued.length >= maxCountedMatches
			if (!waiting && !isPartial) return { content: 'No message with this ID is waiting.', blocked: true }
			const count = pluralize(waiting, 'message') + (isPartial ? ' or more' : '')
			return {
				content: [
					h('p', `${count} will be deleted from ${s.queue} without being dead-lettered.`),
					held > 0 && h('p', `${pluralize(held, 'unacknowledged message')} will be kept.`),
				],
				confirm: `Cancel ${count}`,
				key: isPartial ? 'many' : count,
			}
		},
		async onSubmit() {
			const { cancelled, held } = await request('DELETE', messagesPath(s))
			const kept = ` Kept ${pluralize(held, 'message')} that ${held === 1 ? 'is' : 'are'} being processed.`
			notify(`Cancelled ${pluralize(cancelled, 'message')}.${held ? kept : ''}`)
		},
	})

/**
 * Copies a finished message back to its queue after a confirmation.
 * @param {Search} s
 * @param {string} stream the history stream
 * @param {Match} m
 */
const confirmReplay = ({ vhost, queue, id }, stream, m) =>
	showDialog({
		title: 'Replay this message?',
		confirm: 'Replay 1 message',
		body: [
			h('p', `A copy will be added to the end of ${queue}, and consumers will process it again.`),
			h('p.code.preview', bodyPreview(m)),
		],
		async onSubmit(_, d) {
			// With the ID, the node uses the stream's index instead of reading the stream.
			const params = { replay: true, filter: { id, queue, seq: [m.seq] } }
			const job = await runRedrive(vhost, stream, params, d.signal)
			if (job.moved) return notify(`Replayed 1 message to ${queue}.`)
			const cause = job.refused
				? `${queue} is full or down, or you lack the write permission on it`
				: job.unroutable
					? `${queue} no longer exists`
					: job.reason || `it is no longer in ${stream}`
			throw new ApiError(0, { reason: `The message was not replayed: ${cause}.` })
		},
	})

/** @param {Match} m */
const showMessage = m =>
	showDialog({
		title: 'Message',
		confirm: 'Close',
		wide: true,
		body: h(
			'div.detail',
			{ tabindex: 0 },
			payloadBytes(m).length < m.payload_bytes &&
				h('p.caption', `Showing the first ${formatSize(maxBodyBytes)} of ${formatSize(m.payload_bytes)}.`),
			messageDetails(m),
		),
		onSubmit: () => true,
	})

/**
 * Returns what a search has left out, and why an action is missing.
 * @param {Found} found
 * @param {boolean} mayReplay
 */
const notesOn = ({ items, truncated, unindexed, history, warning }, mayReplay) =>
	[
		warning && `${warning}.`,
		truncated && `More messages match. Up to ${maxMatches} queued and ${maxMatches} finished messages are shown.`,
		unindexed > 0 && `${pluralize(unindexed, 'message')} from before the setting id-by cannot be found by ID.`,
		!history && 'Finished messages are not recorded, because the queue has no history-stream.',
		history?.error && `Finished messages were not searched: ${history.error}.`,
		!!history?.unindexed &&
			`${pluralize(history.unindexed, 'message')} in ${history.stream} could not be searched yet. Search again.`,
		!mayReplay && items.some(m => m.outcome) && 'Replay requires the write permission on this queue.',
	].filter(Boolean)

/**
 * Renders the tab. It repeats the search while a match is in the queue, so that the user can follow a task.
 * @param {string} vhost
 * @param {string} queue
 * @param {() => void} onChange is called after a cancellation or a replay
 * @param {AbortSignal} signal
 */
export function messageFinder(vhost, queue, onChange, signal) {
	const mayReplay = hasPermission('write', vhost, queue)
	let current = /** @type {Search} */ ({ vhost, queue, id: '' })
	let found = /** @type {Found | null} */ (null) // the result for current
	let isFollowing = false
	let lastRequestId = 0

	/** @param {boolean} changed */
	function refreshIf(changed) {
		if (!changed) return
		onChange()
		search()
	}
	const input = h('input.code', {
		type: 'search',
		placeholder: 'Task or message ID',
		'aria-label': 'Task or message ID',
		spellcheck: 'false',
		autocomplete: 'off',
		value: new URLSearchParams(location.hash.split(/\?(.*)/s)[1]).get('id') ?? '',
	})
	const status = h('p.caption', { role: 'status' })
	const searchedAt = h('p.caption')
	const notes = h('p.footnote')
	const cancelButton = h(
		'button.danger',
		{ type: 'button', onclick: () => confirmCancel(current).then(refreshIf) },
		'Cancel messages…',
	)
	const table = liveTable({
		title: 'Matches',
		empty: '',
		key: (/** @type {Match} */ m) => `${m.outcome ? 'history' : 'queue'} ${m.seq}`,
		columns: [
			['State', m => badges[m.outcome?.result ?? m.state] ?? ['idle', 'Finished']],
			// The node does not report the attempts of a message on its way to the history stream.
			['Attempts#', m => (m.state === 'finished' && !m.outcome ? '–' : formatCount(m.attempts))],
			['Consumer', describeConsumer],
			['Time', describeTime],
			['Body', m => bodyPreview(m).slice(0, 80)],
			['', m => ({ text: 'View', onClick: () => showMessage(m) })],
			mayReplay && [
				'',
				m => {
					const stream = m.outcome && found?.history?.stream
					if (!stream) return ''
					return { text: 'Replay…', onClick: () => confirmReplay(current, stream, m).then(refreshIf) }
				},
			],
		],
	})

	/**
	 * @param {Found | null} result
	 * @param {string} text
	 */
	function show(result, text) {
		found = result
		const items = result?.items ?? []
		setText(status, text)
		setText(searchedAt, result ? `As of ${formatTime(Date.now())}.` : '')
		setText(notes, result ? notesOn(result, mayReplay).join(' ') : '')
		table.show(items)
		table.element.hidden = !items.length
		cancelButton.hidden = !items.some(isCancellable)
	}

	async function search() {
		const requestId = ++lastRequestId // identifies this request, so that a stale response is ignored
		if (!current.id) return show(null, 'Enter the exact ID. Searching does not consume messages.')
		try {
			const result = await find(current, maxMatches, maxBodyBytes, signal)
			if (requestId !== lastRequestId) return
			const count = result.items.length
			isFollowing = result.items.some(m => !m.outcome)
			show(result, count ? `Found ${pluralize(count, 'message')}.` : 'No message has this ID.')
		} catch (err) {
			if (!(err instanceof ApiError)) throw err
			if (requestId === lastRequestId) show(null, err.message)
		}
	}

	function startSearch() {
		current = { vhost, queue, id: input.value }
		isFollowing = false
		show(null, 'Searching…')
		search()
	}

	const form = h(
		'form.tools',
		{
			onsubmit: (/** @type {Event} */ e) => {
				e.preventDefault()
				updateQuery({ id: input.value })
				startSearch()
			},
		},
		input,
		h('button', { type: 'submit' }, 'Find'),
		status,
		searchedAt,
		h('span.gap'),
		cancelButton,
	)
	startSearch()
	poll(signal, async () => {
		if (isFollowing) await search()
	})
	return h('section.find', form, table.element, notes)
}
