// Reads a history stream for the tabs Finished, Failed and By name. The node scans a limited part of the stream for
// each request, so every view states the period that it covers.
import { ApiError, apiPath, get } from '../api.js'
import { shellQuote } from '../clipboard.js'
import { defaultVhost } from '../dialogs/add-queue.js'
import { h, setText, syncChildren } from '../dom.js'
import { formatDateTime, formatList, formatTime, pluralize } from '../format.js'
import { live, poll } from '../live.js'
import { pageReloader, updateQuery } from '../location.js'
import { hasPermission, session } from '../session.js'
import { filterSelect, nonEmpty } from './common.js'

/** @typedef {import('./common.js').TaskQueue} TaskQueue */
/**
 * @typedef {{key: string, vhost: string, name: string, queues: string[], exists: boolean, isReadable: boolean}} Stream
 */
/**
 * @typedef {{
 *   items: any[],
 *   other?: any,
 *   scanned: number,
 *   next_before: number | null,
 *   covered: {from: number, to: number} | null,
 *   archived: number,
 * }} ScanPage
 */

/** A view that scans more entries is refreshed only on request, so that an open page does not keep the node busy. */
const maxPolledEntries = 10_000

/** By their length in seconds. */
const periods = [
	['', 'All time'],
	['900', 'Last 15 minutes'],
	['3600', 'Last hour'],
	['86400', 'Last 24 hours'],
	['604800', 'Last 7 days'],
]

/**
 * Returns the streams that some queue names as its history-stream.
 * @param {TaskQueue[]} queues
 * @returns {Stream[]}
 */
export function historyStreams(queues) {
	const keyOf = (/** @type {string} */ vhost, name = '') => `${encodeURIComponent(vhost)}/${name}`
	const existing = new Set(queues.filter(q => q.type === 'stream').map(q => keyOf(q.vhost, q.name)))
	const sources = Map.groupBy(
		queues.filter(q => q.history),
		q => keyOf(q.vhost, q.history),
	)
	return [...sources].map(([key, all]) => {
		const { vhost, history: name = '' } = all[0]
		const isReadable = hasPermission('read', vhost, name)
		return { key, vhost, name, queues: all.map(q => q.name), exists: existing.has(key), isReadable }
	})
}

/**
 * Explains why there is no history to show, and how to get one.
 * @param {Stream[]} streams none of which is usable
 * @param {TaskQueue[]} queues
 */
export function setupHelp(streams, queues) {
	const refused = formatList(streams.filter(s => s.exists).map(s => s.name))
	if (refused)
		return h('p.box.empty', `To view finished tasks, you need the read permission on a history stream: ${refused}.`)
	const [missing] = streams
	const celery = queues.find(q => q.name === 'celery')
	const vhost = (missing ?? celery)?.vhost ?? defaultVhost()
	const option = vhost === '/' ? '' : ` --vhost ${shellQuote(vhost)}`
	const declare = (/** @type {string} */ name) =>
		h('span', `leveret admin${option} declare queue name=${name} queue_type=stream arguments='{"x-max-age": "7D"}'`)
	if (missing)
		return h(
			'section.box.welcome',
			h('h2', 'Missing history stream'),
			h('p', `The stream ${missing.name}, which records ${formatList(missing.queues)}, does not exist. Declare it:`),
			h('pre.code', declare(shellQuote(missing.name))),
		)
	return h(
		'section.box.welcome',
		h('h2', 'No task history yet'),
		h('p', "To record finished tasks, declare a stream and name it in a policy. For Celery's default queue:"),
		h(
			'pre.code',
			declare('celery.history'),
			h(
				'span',
				`leveret ctl set_policy${option} celery '^celery$' '{"schedule-header": "eta", ` +
					`"id-by": "correlation-id", "history-stream": "celery.history"}' --apply-to queues`,
			),
		),
		h(
			'p',
			celery?.policy
				? h('b', `Only one policy applies to a queue, so add these keys to the policy ${celery.policy} instead.`)
				: 'Workers need no change. If the queue already has a policy, add these keys to that policy instead.',
		),
	)
}

/**
 * @param {Stream[]} streams
 * @param {Stream} stream
 * @param {URLSearchParams} query
 */
function filterFields(streams, stream, query) {
	const label = (/** @type {Stream} */ s) => (session.vhosts.length > 1 ? `${s.name} in ${s.vhost}` : s.name)
	const queues = [...new Set([...stream.queues, ...query.getAll('queue')])]
	/** @type {(name: string, label: string, props: import('../dom.js').Props) => HTMLElement} */
	const input = (name, label, props) =>
		h('input', { name, 'aria-label': label, spellcheck: 'false', value: query.get(name) ?? '', ...props })
	return [
		streams.length > 1 &&
			filterSelect(
				query,
				'stream',
				'History stream',
				streams.map(s => [s.key, label(s)]),
			),
		input('task', 'Task name', { placeholder: 'Exact task name', list: 'task-names', autocomplete: 'off' }),
		input('name_by', 'Name source', {
			placeholder: 'Name source: default',
			title:
				'Where the name is, such as header:job or routing-key. ' +
				'Default: the header task, or else the property type, or else the routing key.',
		}),
		queues.length > 1 && filterSelect(query, 'queue', 'Queue', [['', 'All queues'], ...queues.map(q => [q, q])]),
		filterSelect(query, 'period', 'Period', periods),
	]
}

/**
 * @param {Stream} stream
 * @param {ScanPage[]} pages at least one
 */
function describeCoverage(stream, pages) {
	const times = pages.flatMap(p => (p.covered ? [p.covered.from, p.covered.to] : []))
	const scanned = pages.reduce((sum, p) => sum + p.scanned, 0)
	const { next_before, archived } = pages[pages.length - 1]
	return (
		(times.length
			? `Covers ${formatDateTime(Math.min(...times))} to ${formatDateTime(Math.max(...times))}: ` +
				`${pluralize(scanned, 'entry', 'entries')} of ${stream.name}.`
			: `Found no entries in ${stream.name} for this period.`) +
		(next_before ? ' Older entries are not included.' : '') +
		(archived ? ` The archive has ${pluralize(archived, 'older entry', 'older entries')}.` : '')
	)
}

/**
 * Creates the filters and the footer of a view, and loads its pages. show gets all pages that are loaded, and isNew if
 * the user has asked for another list. isBusy suspends polling.
 * @param {Stream[]} streams
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {{
 *   endpoint: string,
 *   field?: HTMLElement,
 *   action?: HTMLElement,
 *   show: (pages: ScanPage[], isNew: boolean) => void,
 *   isBusy?: () => boolean,
 * }} view
 */
export function historyReader(streams, query, signal, view) {
	const stream = streams.find(s => s.key === query.get('stream')) ?? streams[0]
	const path = apiPath`leveret/queues/${stream.vhost}/${stream.name}/` + view.endpoint
	let pages = /** @type {ScanPage[]} */ ([])
	let values = /** @type {Record<string, any>} */ ({}) // of the form, without the text that the user is still typing
	let filter = /** @type {Record<string, any>} */ ({}) // the one that pages were read with
	let archive = false
	let asOf = 0
	let pending = /** @type {AbortController | null} */ (null)
	const coverage = h('p.caption')
	const error = h('p.banner', { role: 'alert', 'data-state': 'bad', hidden: true })
	const olderButton = h('button.small', { type: 'button', hidden: true, onclick: () => load('older') })
	const suggestions = h('datalist', { id: 'task-names' })
	const form = h(
		'form.filters',
		{ onchange: apply, onsubmit: apply },
		filterFields(streams, stream, query),
		suggestions,
		view.field,
		h('button', { type: 'submit' }, 'Refresh'),
		h('span.gap'),
		view.action,
	)

	/** @param {Event} [e] */
	function apply(e) {
		e?.preventDefault()
		values = Object.fromEntries(new FormData(form))
		if (e) updateQuery(values)
		if ((values.stream ?? stream.key) === stream.key) return load('new')
		updateQuery({ queue: '' })
		pageReloader()()
	}

	/** @param {'new' | 'older' | 'poll'} why */
	async function load(why) {
		pending?.abort()
		const own = AbortSignal.any([signal, (pending = new AbortController()).signal])
		const last = why === 'older' ? pages.at(-1) : undefined
		const { task: name, name_by, queue, result, period } = values
		const since = period && Date.now() - period * 1000
		const wanted = last ? filter : nonEmpty({ name, name_by, queue, result, since })
		archive = !!last && (archive || !last.next_before)
		// The page that ends at the archive has no position to continue from, so it is read again.
		const kept = !last ? [] : last.next_before ? pages : pages.slice(0, -1)
		const params = new URLSearchParams(nonEmpty({ ...wanted, before: kept.at(-1)?.next_before, archive }))
		if (why === 'new') {
			olderButton.hidden = true
			view.show((pages = []), true)
		}
		if (why !== 'poll') setText(coverage, 'Loading…')
		try {
			const page = await get(`${path}?${params}`, { signal: own })
			error.hidden = true
			if (why !== 'poll' || !view.isBusy?.()) {
				filter = wanted
				if (!last) asOf = Date.now()
				view.show((pages = [...kept, page]), false)
				const names = [...new Set(pages.flatMap(p => p.items.flatMap(t => t.name ?? [])))].sort()
				if (!name) syncChildren(suggestions, names, String, value => h('option', { value }))
			}
		} catch (err) {
			if (!(err instanceof ApiError)) {
				if (own.aborted) return
				throw err
			}
			error.hidden = false
			const subject = err.field === 'name_by' ? 'The name source' : `${stream.name} could not be read:`
			setText(error, `${subject} ${err.message}`)
		}
		pending = null
		const end = pages.at(-1)
		setText(coverage, end ? `${describeCoverage(stream, pages)} As of ${formatTime(asOf)}.` : '')
		olderButton.hidden = !end?.next_before && !end?.archived
		setText(olderButton, end?.next_before ? 'Load older tasks' : 'Load archived tasks')
	}

	poll(signal, async () => {
		const isCheap = pages.length < 2 && !archive && (pages[0]?.scanned ?? 0) <= maxPolledEntries
		if (isCheap && !pending && !live.paused && !view.isBusy?.()) await load('poll')
	})
	return {
		stream,
		start: apply,
		filter: () => filter,
		/** Returns the text for a view without rows, or "" if nothing is loaded. */
		emptyText(/** @type {string} */ noun) {
			if (!pages.length) return ''
			return filter.name || filter.queue || (filter.result ?? 'failed') !== 'failed'
				? `No ${noun} match the filters in the covered period.`
				: `No ${noun} in the covered period.`
		},
		/** @param {HTMLElement} table */
		layout: table => [form, error, table, h('div.tools.coverage', coverage, olderButton)],
	}
}
