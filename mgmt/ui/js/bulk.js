// Bulk actions on the selected queues.
import { apiPath, get, request } from './api.js'
import { queueDependents } from './dependents.js'
import { archiveNote, countMessages, countPurged, describeCount, scheduledNote } from './destructive.js'
import { showDialog } from './dialog.js'
import { h, setChildren } from './dom.js'
import { formatCount, pluralize } from './format.js'
import { describeOverflow, describeSkipped, forEachConcurrently, runBulkJob, runRedrive } from './jobs.js'
import { fetchAllRows, live } from './live.js'
import { runAction } from './notifications.js'
import { describeRefusal, isRefusedCount, requestWithCount, withoutCountLabel, withoutCountNote } from './seen.js'
import { isDown } from './status.js'

/** @typedef {import('./live.js').Row} Row */
/** @typedef {{vhost: string, name: string}} QueueRef */
/** @typedef {import('./jobs.js').Job} Job */

/** @param {Job[]} jobs */
function skippedSuffix(jobs) {
	const skipped = describeSkipped(...jobs)
	return skipped && '; ' + skipped
}

/**
 * Purges or deletes queues, each with the count that the user saw. It then offers to continue with those whose count
 * the node has refused.
 * @param {'Purge' | 'Delete'} verb
 * @param {any[]} queues
 */
async function removeFromQueues(verb, queues) {
	const pathOf = (/** @type {QueueRef} */ q) =>
		apiPath`queues/${q.vhost}/${q.name}` + (verb === 'Purge' ? '/contents' : '')
	const refused = /** @type {(QueueRef & {reason: string})[]} */ ([])
	await runBulkJob(`${verb}d`, queues, async q => {
		if (isDown(q)) return request('DELETE', pathOf(q)) // the user has agreed to an unknown count
		const seen = verb === 'Purge' ? countPurged([q]) : countMessages([q]).messages
		return requestWithCount(seen, 'DELETE', pathOf(q)).catch(err => {
			if (isRefusedCount(err)) refused.push({ vhost: q.vhost, name: q.name, reason: describeRefusal(err) })
			throw err
		})
	})
	if (!refused.length) return
	await showDialog({
		title: `${verb} ${pluralize(refused.length, 'queue')} without a count?`,
		danger: true,
		confirm: withoutCountLabel,
		body: [
			h(
				'ul.failures',
				refused.map(q => h('li', h('b', q.name), ' ', q.reason)),
			),
			h('p', withoutCountNote),
		],
		onSubmit: () => void runBulkJob(`${verb}d`, refused, q => request('DELETE', pathOf(q))),
	})
}

/**
 * Creates the action bar below the queue list.
 * @param {Set<string>} selected the keys of the selected rows
 * @param {() => Record<string, string | number | undefined>} filter returns the list's query
 * @param {() => Row[]} rows
 * @param {(keep?: boolean) => void} redraw renders the list again, and clears the selection unless keep is true
 */
export function bulkActions(selected, filter, rows, redraw) {
	const summary = h('p')
	const selectedQueues = () =>
		[...selected].map(key => {
			const [vhost, name] = JSON.parse(key)
			return /** @type {QueueRef} */ ({ vhost, name })
		})

	/**
	 * Runs an action on each selected queue. It continues after the user leaves the page.
	 * @param {string} pastTense
	 * @param {(q: QueueRef, signal: AbortSignal) => Promise<any>} action
	 * @param {() => string} [resultSuffix]
	 */
	function run(pastTense, action, resultSuffix) {
		runBulkJob(pastTense, selectedQueues(), action, resultSuffix)
		redraw()
	}
	/** @param {'Purge' | 'Delete'} verb */
	async function confirmDestructive(verb) {
		const columns =
			'vhost,name,type,state,messages,messages_ready,messages_stored,messages_delayed,' +
			'messages_parked,messages_scheduled,archive'
		const all = /** @type {any[]} */ (await get('queues?columns=' + columns))
		const targets = all.filter(q => selected.has(JSON.stringify([q.vhost, q.name])))
		const { messages, unknownNote } = countMessages(targets)
		const n = verb === 'Purge' ? countPurged(targets) : messages
		const emptyText = messages ? 'The queues have no ready messages.' : 'The queues are empty.'
		const queues = pluralize(selected.size, 'queue')
		const messageCount = describeCount(n, unknownNote)
		const byVhost = verb === 'Delete' ? [...Map.groupBy(targets, q => q.vhost)] : []
		const dependents = (await Promise.all(byVhost.map(([vhost, qs]) => queueDependents(vhost, qs)))).flat()
		const isRisky = n || unknownNote || dependents.length || selected.size > 3
		await showDialog({
			title: `${verb} ${queues}?`,
			danger: true,
			confirm:
				verb === 'Purge'
					? `Purge ${messageCount}`
					: n || unknownNote
						? `Delete ${queues} and ${messageCount}`
						: `Delete ${queues}`,
			confirmText: verb === 'Delete' && isRisky ? `delete ${selected.size}` : undefined,
			body: [
				h(
					'p',
					n > 0 && `${pluralize(n, 'message')} will be deleted.${scheduledNote(targets)}`,
					!n && !unknownNote && emptyText,
					unknownNote,
					verb === 'Delete' && archiveNote(targets),
				),
				dependents.map(text => h('p', text)),
				h(
					'ul.preview',
					selectedQueues()
						.slice(0, 8)
						.map(q => h('li', q.name)),
					selected.size > 8 && h('li', `and ${formatCount(selected.size - 8)} more`),
				),
			],
			onSubmit() {
				const shown = new Map(targets.map(q => [JSON.stringify([q.vhost, q.name]), q]))
				const all = selectedQueues().map(q => shown.get(JSON.stringify([q.vhost, q.name])) ?? q)
				runAction(() => removeFromQueues(verb, all))
				redraw()
			},
		})
	}
	/** @param {{destination: string, target: string}} v */
	const destinationOf = ({ destination, target }) =>
		destination === 'to' ? { exchange: 'amq.default', routing_key: target } : destination
	const showBulkMoveDialog = () =>
		showDialog({
			title: `Move messages from ${pluralize(selected.size, 'queue')}`,
			confirm: 'Move messages',
			fields: [
				{
					name: 'destination',
					label: 'Destination',
					kind: 'select',
					options: [
						['to', 'Another queue'],
						['queue', 'The queues that dead-lettered them'],
						['exchange', 'Their original exchanges'],
					],
				},
				{ name: 'target', label: 'Queue', help: 'Looked up in the virtual host of each source queue.' },
			],
			onOpen(f, d) {
				let preview = new AbortController()
				const updatePreview = async () => {
					const v = /** @type {any} */ (f.values())
					f.byName.target.show(v.destination === 'to')
					preview.abort()
					const { signal } = (preview = new AbortController())
					d.confirm('Move messages', false)
					if (v.destination === 'to' && !v.target) return d.setStatus()
					d.setStatus('Checking destinations…')
					await new Promise(done => setTimeout(done, 250))
					let movable = 0
					const jobs = /** @type {Job[]} */ ([])
					const targets = /** @type {NonNullable<Job['targets']>} */ ([])
					await forEachConcurrently(
						selectedQueues().filter(q => v.destination !== 'to' || q.name !== v.target),
						signal,
						async q => {
							const job = await runRedrive(
								q.vhost,
								q.name,
								{ to: destinationOf(v), dry_run: true },
								signal,
							).catch(() => null)
							for (const t of job?.targets ?? []) {
								const known = targets.find(o => o.vhost === t.vhost && o.queue === t.queue)
								if (known) known.messages += t.messages
								else targets.push(t)
							}
							movable += job?.moved ?? 0
							if (job) jobs.push(job)
						},
					)
					const overflow = await describeOverflow(targets, signal)
					if (signal.aborted) return
					d.setStatus(overflow, `${pluralize(movable, 'message')} will be moved${skippedSuffix(jobs)}.`)
					d.confirm(`Move ${pluralize(movable, 'message')}`, movable > 0)
				}
				d.signal.addEventListener('abort', () => preview.abort())
				f.element.addEventListener('input', updatePreview)
				updatePreview()
			},
			onSubmit(v) {
				let moved = 0
				const jobs = /** @type {Job[]} */ ([])
				run(
					'Moved messages from',
					async (q, signal) => {
						if (v.destination === 'to' && q.name === v.target) return
						const job = await runRedrive(
							q.vhost,
							q.name,
							{ to: destinationOf(/** @type {any} */ (v)) },
							signal,
						)
						moved += job.moved
						jobs.push(job)
					},
					() => `${pluralize(moved, 'message')} moved${skippedSuffix(jobs)}.`,
				)
			},
		})
	/** Selects all queues that match the filter, including those that are not visible. */
	async function selectAllMatching() {
		for (const q of await fetchAllRows(filter())) selected.add(JSON.stringify([q.vhost, q.name]))
		redraw(true)
	}
	/**
	 * Pauses or resumes the selected queues, except for streams, which cannot be paused.
	 * @param {'pause' | 'resume'} verb
	 */
	async function setPaused(verb) {
		const targets = /** @type {Row[]} */ (await get('queues?columns=vhost,name,type')).filter(q =>
			selected.has(JSON.stringify([q.vhost, q.name])),
		)
		const streams = targets.filter(q => q.type === 'stream').length
		runBulkJob(
			verb === 'pause' ? 'Paused' : 'Resumed',
			targets.filter(q => q.type !== 'stream'),
			q => request('PUT', apiPath`leveret/queues/${q.vhost}/${q.name}/${verb}`),
			streams ? () => `Skipped ${pluralize(streams, 'stream')}; streams cannot be paused.` : undefined,
		)
		redraw()
	}
	const selectAllButton = h('button.plain', { onclick: () => runAction(selectAllMatching) })

	const element = h(
		'div.bulk.box',
		{ hidden: true },
		summary,
		selectAllButton,
		h('span.gap'),
		h('button', { onclick: () => setPaused('pause') }, 'Pause'),
		h('button', { onclick: () => setPaused('resume') }, 'Resume'),
		h('button', { onclick: showBulkMoveDialog }, 'Move messages…'),
		h('button.danger', { onclick: () => confirmDestructive('Purge') }, 'Purge…'),
		h('button.danger', { onclick: () => confirmDestructive('Delete') }, 'Delete…'),
		h('button.plain', { onclick: () => redraw() }, 'Clear selection'),
	)
	function show() {
		element.hidden = !selected.size
		if (!selected.size) return
		const loaded = rows().filter(q => selected.has(JSON.stringify([q.vhost, q.name])))
		const sum = loaded.reduce((sum, q) => sum + q.ready + q.unacked + q.delayed, 0)
		setChildren(
			summary,
			h('b', pluralize(selected.size, 'queue')),
			loaded.length === selected.size && ` with ${pluralize(sum, 'message')}`,
		)
		const all = live.last?.found ?? 0
		selectAllButton.hidden = all <= selected.size || selected.size < 2
		setChildren(selectAllButton, `Select all ${formatCount(all)} matching`)
	}
	return { element, show }
}
