// The dialog that replays finished tasks. It shows the result of a dry run first.
import { showDialog } from '../dialog.js'
import { alarmNote, describeDryRun } from '../dialogs/move-messages.js'
import { h } from '../dom.js'
import { formatCount, formatDateTime, formatList, pluralize } from '../format.js'
import { describeOverflow, runRedrive, startMove } from '../jobs.js'
import { nonEmpty } from './common.js'

/** @typedef {import('./history.js').Stream} Stream */
/**
 * @typedef {{
 *   seq: number,
 *   id: string | null,
 *   name: string | null,
 *   queue: string,
 *   result: string,
 *   status: string,
 *   attempts: number,
 *   finished_at: number | null,
 *   processing_ms: number | null,
 * }} Task
 */

/**
 * @param {Stream} stream
 * @param {Record<string, any>} filter must not match later entries, because the dry run is not repeated
 * @param {import('../dom.js').Child} selection describes the filter
 */
function confirmReplay({ vhost, name }, filter, selection) {
	const params = { replay: true, filter }
	let expected = 0
	return showDialog({
		title: 'Replay tasks?',
		confirm: 'Replay tasks',
		body: [
			h('p', selection),
			h(
				'p',
				'Each task is copied to the end of its queue once, unless it is waiting, is running or has succeeded ' +
					'since. Its entry stays in the history.',
			),
		],
		fields: [
			{ name: 'rate', label: 'Rate limit', kind: 'number', min: 1, placeholder: 'unlimited', unit: 'tasks/s' },
		],
		async onOpen(_, d) {
			d.confirm('Replay tasks', false)
			d.setStatus('Counting…')
			try {
				const job = await runRedrive(vhost, name, { ...params, dry_run: true }, d.signal, j =>
					d.setStatus(`Counting: ${formatCount(j.moved)} so far…`),
				)
				if (job.state !== 'done') throw new Error(`The preview did not finish: ${job.reason || job.state}.`)
				expected = job.moved
				const overflow = await describeOverflow(job.targets ?? [], d.signal)
				d.setStatus(overflow, describeDryRun(job, vhost, 'Replayed'), expected > 0 && alarmNote())
				d.confirm(`Replay ${pluralize(expected, 'task')}`, expected > 0)
			} catch (err) {
				d.setStatus(h('p.error', /** @type {Error} */ (err).message))
			}
		},
		// The job continues in the background, and reports its result in a notification. The limit excludes
		// entries that have arrived late, after the dry run.
		onSubmit: ({ rate }) => void startMove(vhost, name, { ...params, rate, limit: expected }, expected),
	})
}

/**
 * @param {Stream} stream
 * @param {Task[]} tasks
 */
export function confirmReplayTasks(stream, tasks) {
	const cancelled = tasks.filter(t => t.result === 'cancelled').length
	return confirmReplay(stream, { seq: tasks.map(t => t.seq) }, [
		`Selected: ${formatList([...new Set(tasks.map(t => t.name ?? '(no name)'))])}. `,
		cancelled > 0 && h('b', `This includes ${pluralize(cancelled, 'cancelled task')}.`),
	])
}

/**
 * Replays all that a list's filter matches, up to the newest task that the user has seen.
 * @param {Stream} stream
 * @param {Record<string, any>} filter
 * @param {Task[]} listed
 */
export function confirmReplayMatching(stream, { name, name_by, queue, result, since }, listed) {
	const newest = listed.reduce((max, t) => Math.max(max, t.finished_at ?? 0), 0) || Date.now()
	const filter = { name, name_by: name && name_by, queue, result, since, until: newest + 1, skip_cancelled: !result }
	return confirmReplay(stream, nonEmpty(filter), [
		result === 'failed' ? 'All failed tasks' : 'All tasks',
		name && ` named ${name}`,
		queue && ` from ${queue}`,
		result && result !== 'failed' && ` with the outcome ${result}`,
		` that finished ${since ? `from ${formatDateTime(since)}` : 'up'} to ${formatDateTime(newest)}, `,
		'including those that the list has not loaded. ',
		!result && 'A task with an ID runs again only if it has failed.',
	])
}
