// Searches all queues that have an id-by, and their history streams, for a task.
import { ApiError } from '../api.js'
import { h, setChildren, setText } from '../dom.js'
import { formatCount, formatList, pluralize } from '../format.js'
import { forEachConcurrently } from '../jobs.js'
import { find, messageFinder, searchGaps } from '../pages/queue-find.js'
import { hasPermission } from '../session.js'

/** Limits the queues whose matches are shown, because each is polled, and also the notes. */
const maxShown = 10

/**
 * @param {import('./common.js').TaskQueue[]} queues
 * @param {URLSearchParams} query has the id, and optionally in "in" the name of the queue
 * @param {AbortSignal} signal
 */
export function searchResults(queues, query, signal) {
	const id = query.get('id')
	const only = query.get('in')
	if (!id) return h('p.box.empty', 'Enter the exact ID of a task.')
	const indexed = queues.filter(q => q.idBy && (!only || q.name === only))
	const readable = indexed.filter(q => hasPermission('read', q.vhost, q.name))
	if (!readable.length)
		return h(
			'p.box.empty',
			indexed.length
				? `To search by ID, you need the read permission on a queue: ${formatList(indexed.map(q => q.name))}.`
				: `No queue ${only ? `named ${only} ` : ''}has the setting id-by, which a search by ID needs. ` +
						'For Celery, set it to correlation-id in a policy.',
		)
	const status = h('p.box.empty', { role: 'status' }, `Searching ${pluralize(readable.length, 'queue')}…`)
	const results = h('div')
	const footnotes = h('div')
	const refused = indexed.length - readable.length
	const notes = refused ? [`You lack the read permission to search ${pluralize(refused, 'other queue')}.`] : []
	let hits = 0
	forEachConcurrently(readable, signal, async ({ vhost, name }) => {
		try {
			const found = await find({ vhost, queue: name, id }, 1, 0, signal)
			if (!found.items.length) notes.push(...searchGaps(found).map(gap => `${name}: ${gap}`))
			else if (++hits <= maxShown) results.append(messageFinder(vhost, name, () => {}, signal, id))
			else notes.unshift(`${name} also has this ID.`)
		} catch (err) {
			if (!(err instanceof ApiError)) throw err
			notes.unshift(`${name} could not be searched: ${err.message}`)
		}
	}).then(() => {
		if (hits) status.remove()
		else setText(status, `No task with this ID was found in ${formatList(readable.map(q => q.name))}.`)
		setChildren(
			footnotes,
			notes.slice(0, maxShown).map(note => h('p.footnote', note)),
			notes.length > maxShown && h('p.footnote', `and ${formatCount(notes.length - maxShown)} more`),
		)
	})
	return h('div', results, status, footnotes)
}
