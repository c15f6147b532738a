// The Tasks page: finished tasks from a history stream, recurring schedules, and a search by ID.
import { pageHeader } from '../admin.js'
import { h } from '../dom.js'
import { watch } from '../live.js'
import { isPolicymaker } from '../session.js'
import { historyUrl, loadQueues, tasksUrl } from '../tasks/common.js'
import { finishedTasks } from '../tasks/finished.js'
import { historyStreams, setupHelp } from '../tasks/history.js'
import { scheduleList } from '../tasks/schedules.js'
import { searchResults } from '../tasks/search.js'
import { taskTotals } from '../tasks/totals.js'

const tabs = { '': 'Finished', failed: 'Failed', names: 'By name', schedules: 'Schedules' }

/** @param {string} id */
function searchForm(id) {
	const input = h('input.code', {
		type: 'search',
		placeholder: 'Task ID',
		'aria-label': 'Task ID',
		spellcheck: 'false',
		autocomplete: 'off',
		required: true,
		value: id,
	})
	const onsubmit = (/** @type {Event} */ e) => {
		e.preventDefault()
		const url = tasksUrl('find', { id: input.value })
		if (url === location.hash) dispatchEvent(new Event('hashchange'))
		else location.hash = url
	}
	return h('form.task-search', { onsubmit }, input, h('button', { type: 'submit' }, 'Find'))
}

/**
 * @param {string} tab
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @returns {Promise<(Node | string)[]>}
 */
async function renderTab(tab, query, signal) {
	if (tab === 'schedules')
		return isPolicymaker()
			? scheduleList(query, signal)
			: [h('p.box.empty', 'You need the policymaker tag to view and change schedules.')]
	const queues = await loadQueues(signal)
	if (tab === 'find') return [searchResults(queues, query, signal)]
	const streams = historyStreams(queues)
	const usable = streams.filter(s => s.exists && s.isReadable)
	if (!usable.length) return [setupHelp(streams, queues)]
	return tab === 'names' ? taskTotals(usable, query, signal) : finishedTasks(usable, tab === 'failed', query, signal)
}

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [tab = ''], query, signal }) {
	const links = Object.entries(tabs).map(([name, label]) => ({
		name,
		a: h('a', { 'aria-current': name === tab ? 'page' : null }, label),
	}))
	// The tabs of the history share their filters.
	const updateLinks = () => {
		for (const { name, a } of links) a.href = name === 'schedules' ? tasksUrl(name) : historyUrl(name)
	}
	updateLinks()
	const body = h(
		'div.tasks',
		{ onchange: updateLinks, onsubmit: updateLinks },
		pageHeader('Tasks', '', searchForm(query.get('id') ?? '')),
		h(
			'nav.tabs',
			{ 'aria-label': 'Lists' },
			links.map(l => l.a),
		),
	)
	main.append(body)
	watch({ limit: 1 })
	body.append(...(await renderTab(tab, query, signal)))
	body.classList.toggle('filled', !!body.querySelector('.virtual'))
}
