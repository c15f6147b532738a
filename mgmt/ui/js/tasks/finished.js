// The tabs Finished and Failed: the entries of a history stream, newest first.
import { ApiError, apiPath, get } from '../api.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDateTime, formatElapsed, pluralize } from '../format.js'
import { renderCell } from '../live-table.js'
import { link } from '../location.js'
import { maxBodyBytes, resultBadges, showMessage, taskBadge } from '../pages/queue-find.js'
import { hasPermission } from '../session.js'
import { linkCell, virtualTable } from '../table.js'
import { filterSelect, tasksUrl } from './common.js'
import { historyReader } from './history.js'
import { confirmReplayMatching, confirmReplayTasks } from './replay.js'

/** @typedef {import('./history.js').Stream} Stream */
/** @typedef {import('./replay.js').Task} Task */

const celeryHint = () =>
	h(
		'p.footnote',
		'By default, Celery acknowledges a task that raises an exception. To list such tasks here, set ',
		h('code', 'task_acks_late = True'),
		' and ',
		h('code', 'task_acks_on_failure_or_timeout = False'),
		'. Also give the queue a delivery limit and a retry delay, because Celery can then requeue a task that times out.',
	)

/**
 * Says where to find what a history does not have.
 * @param {Stream} stream
 */
const whereElse = ({ vhost, queues }) =>
	h(
		'p.footnote',
		'Waiting and running tasks are in ',
		queues.slice(0, 3).map((q, i) => [i > 0 && ', ', h('a', { href: link('queues', vhost, q) }, q)]),
		queues.length > 3 && ` and ${pluralize(queues.length - 3, 'more queue')}`,
		". The broker does not see return values or tracebacks: search the worker's log for the ID.",
	)

/**
 * @param {Stream} stream
 * @param {Task} t
 * @param {AbortSignal} signal
 */
async function showTask(stream, t, signal) {
	const start = t.seq > 1 ? `after=${t.seq - 2}` : 'from=first' // seq is the offset plus 1
	const path = apiPath`leveret/queues/${stream.vhost}/${stream.name}/messages`
	const [m] = (await get(`${path}?${start}&limit=1&truncate=${maxBodyBytes}`, { signal })).items
	if (m?.seq !== t.seq) throw new ApiError(0, { reason: `The task is no longer in ${stream.name}.` })
	const replay = h('button', { type: 'button' }, 'Replay…')
	replay.onclick = () => {
		replay.closest('dialog')?.close()
		confirmReplayTasks(stream, [t])
	}
	await showMessage(m, hasPermission('write', stream.vhost, t.queue) && replay)
}

/**
 * @param {Stream} stream
 * @param {AbortSignal} signal
 * @returns {import('../table.js').Column<Task>[]}
 */
const columnsFor = (stream, signal) => [
	{
		name: 'task',
		header: 'Name',
		showOnPhone: true,
		render(td, t) {
			if (td.firstChild) return // an entry never changes
			const onclick = () => showTask(stream, t, signal)
			td.append(h('button.plain.name', { type: 'button', title: t.name, onclick }, t.name ?? '(no name)'))
		},
	},
	{
		name: 'id',
		header: 'ID',
		render: (td, t) => (t.id ? linkCell(td, t.id, tasksUrl('find', { id: t.id, in: t.queue })) : setText(td, '–')),
	},
	{
		name: 'state',
		header: 'Outcome',
		width: '140px',
		showOnPhone: true,
		render: (td, t) => renderCell(td, taskBadge(t)),
	},
	{
		name: 'queue',
		header: 'Queue',
		width: '10%',
		wideOnly: true,
		render: (td, t) => linkCell(td, t.queue, link('queues', stream.vhost, t.queue)),
	},
	{
		name: 'attempts',
		header: 'Attempts',
		title: 'Deliveries of this message. Each Celery retry is a new message, with its own row.',
		num: true,
		width: '76px',
		render: (td, t) => setText(td, formatCount(t.attempts)),
	},
	{
		name: 'duration',
		header: 'Duration',
		title:
			"From the last delivery to its acknowledgement or rejection, including the worker's prefetch buffer. " +
			'Without task_acks_late, Celery acknowledges a task before it runs.',
		num: true,
		width: '90px',
		showOnPhone: true,
		render: (td, t) => setText(td, formatElapsed(t.processing_ms ?? NaN)),
	},
	{
		name: 'finished',
		header: 'Finished',
		width: '160px',
		render: (td, t) => setText(td, t.finished_at ? formatDateTime(t.finished_at) : '–'),
	},
]

/**
 * @param {Stream[]} streams
 * @param {boolean} onlyFailed
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function finishedTasks(streams, onlyFailed, query, signal) {
	let tasks = /** @type {Task[]} */ ([])
	const selected = /** @type {Set<string>} */ (new Set())
	const replayButton = h('button', { type: 'button', onclick: replay })
	const reader = historyReader(streams, query, signal, {
		endpoint: 'tasks',
		field: filterSelect(query, 'result', 'Outcome', [
			onlyFailed ? ['failed', 'All failures'] : ['', 'All outcomes'],
			...Object.entries(resultBadges)
				.filter(([, [severity]]) => !onlyFailed || severity === 'warn')
				.map(([result, [, label]]) => [result, label]),
		]),
		action: replayButton,
		show(pages, isNew) {
			tasks = pages.flatMap(p => p.items)
			if (isNew) selected.clear()
			render()
		},
		isBusy,
	})
	const { stream } = reader
	const mayReplay = stream.queues.some(q => hasPermission('write', stream.vhost, q))
	const table = virtualTable({
		label: 'Tasks',
		columns: columnsFor(stream, signal).map(c => ({ ...c, unsortable: true })),
		key: t => String(t.seq),
		sort: 'finished',
		descending: true,
		onSort() {},
		empty() {
			const text = reader.emptyText(onlyFailed ? 'failed tasks' : 'finished tasks')
			return text && onlyFailed ? [text, celeryHint()] : text
		},
		selected: mayReplay ? selected : undefined,
		onSelect: render,
	})

	/**
	 * Reports whether new rows would move those that the user is working with.
	 * @returns {boolean}
	 */
	function isBusy() {
		return selected.size > 0 || table.element.scrollTop > 0 || !!table.element.querySelector('td:hover')
	}
	function render() {
		table.show({ found: tasks.length, rows: tasks })
		replayButton.hidden = !mayReplay
		replayButton.disabled = !tasks.length
		replayButton.classList.toggle('primary', selected.size > 0)
		setText(replayButton, selected.size ? `Replay ${formatCount(selected.size)} selected…` : 'Replay all matching…')
	}
	async function replay() {
		const chosen = tasks.filter(t => selected.has(String(t.seq)))
		if (!chosen.length) await confirmReplayMatching(stream, reader.filter(), tasks)
		else if (await confirmReplayTasks(stream, chosen)) selected.clear()
		render()
	}
	await reader.start()
	return [...reader.layout(table.element), whereElse(stream)]
}
