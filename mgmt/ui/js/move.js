// Dialogs that redrive, move, copy or delete messages. A dry run previews the result.
import { apiPath, get } from './api.js'
import { showDialog } from './dialog.js'
import { h, setText } from './dom.js'
import { formatCount, formatList, pluralize } from './format.js'
import { describeSkipped, runRedrive, startMove, verbsFor } from './jobs.js'
import { link } from './location.js'

/** @typedef {import('./jobs.js').Job} Job */

/**
 * Describes the result of a dry run.
 * @param {Job} job
 * @param {string} vhost
 * @param {string} pastTense the past participle of the action, such as "Moved"
 */
function describeDryRun(job, vhost, pastTense) {
	const skipped = describeSkipped(job)
	const { targets = [], others = 0 } = job
	if (!job.moved && !skipped) return ['No messages match.']
	return [
		`${pluralize(job.moved, 'message')} will be ${pastTense.toLowerCase()}` +
			`${skipped ? '; ' + skipped.replace(/ messages?/g, '') : ''}.`,
		targets.length > 0 &&
			h(
				'ul.targets',
				targets
					.slice(0, 8)
					.map(t =>
						h(
							'li',
							h(
								'a',
								{ href: link('queues', t.vhost, t.queue), target: '_blank' },
								t.vhost === vhost ? t.queue : `${t.queue} in ${t.vhost}`,
							),
							h('b', formatCount(t.messages)),
						),
					),
				targets.length + others > 8 && h('li', `and ${pluralize(targets.length + others - 8, 'more queue')}`),
			),
	]
}

/**
 * Warns about the destinations whose length limit would drop messages to make space.
 * @param {{vhost: string, queue: string, messages: number}[]} targets
 * @param {AbortSignal} signal
 */
export async function describeOverflow(targets, signal) {
	const columns = '?columns=messages_ready,arguments,effective_policy_definition'
	return Promise.all(
		targets.slice(0, 20).map(async t => {
			const q = await get(apiPath`queues/${t.vhost}/${t.queue}` + columns, { signal }).catch(() => ({}))
			if (!Number.isFinite(q.messages_ready))
				return h('p', h('b.error', `The length limit of ${t.queue} could not be checked.`))
			const valuesOf = (/** @type {string} */ key) =>
				[q.arguments?.['x-' + key], q.effective_policy_definition?.[key]].filter(v => v !== undefined)
			if ((valuesOf('overflow')[0] ?? 'drop-head') !== 'drop-head') return null
			const surplus = q.messages_ready + t.messages - Math.min(...valuesOf('max-length'))
			if (surplus > 0)
				return h(
					'p',
					h('b.error', `${t.queue} will exceed max-length and remove ${pluralize(surplus, 'message')}.`),
				)
			return (
				valuesOf('max-length-bytes').length > 0 &&
				h('p', `${t.queue} removes its oldest messages if it exceeds max-length-bytes.`)
			)
		}),
	)
}

/**
 * Opens the dialog that moves messages. isDeadLetter marks a dead-letter queue, and from lists its source queues. only
 * restricts the job to these sequence numbers, and mode preselects moving or copying.
 * @param {string} vhost
 * @param {string} queue
 * @param {{isDeadLetter?: boolean, from?: string[], only?: number[], mode?: 'move' | 'copy'}} o
 * @returns {Promise<boolean>} whether a job was started
 */
export async function showMoveDialog(vhost, queue, { isDeadLetter = false, from = [], only, mode }) {
	const otherQueues = (
		await get(apiPath`queues/${vhost}` + '?page=1&page_size=200&columns=name').catch(() => ({ items: [] }))
	).items
		.map((/** @type {any} */ q) => q.name)
		.filter((/** @type {string} */ n) => n !== queue)
	let preview = new AbortController()
	let expected = 0
	/** @param {Record<string, any>} v */
	const buildRequest = v => ({
		to: v.destination === 'to' ? { exchange: 'amq.default', routing_key: v.target } : v.destination,
		...(v.copy && v.destination !== 'nowhere' ? { copy: true } : {}),
		...(v.text || only ? { filter: { ...(v.text ? { text: v.text } : {}), ...(only ? { seq: only } : {}) } } : {}),
		...(v.rate ? { rate: v.rate } : {}),
		...(v.limit ? { limit: v.limit } : {}),
	})
	const subject = only?.length === 1 ? 'this message' : 'messages'
	return showDialog({
		title: only
			? `${mode === 'copy' ? 'Copy' : 'Move'} ${subject}`
			: isDeadLetter
				? 'Redrive dead letters'
				: `Move messages from ${queue}`,
		confirm: 'Move messages',
		fields: [
			{
				name: 'destination',
				label: 'Destination',
				kind: 'select',
				value: isDeadLetter ? 'queue' : 'to',
				options: [
					['queue', `Source queue${from.length ? `: ${formatList(from, 2)}` : ' (redrive dead letters)'}`],
					['exchange', 'Original exchange'],
					['to', 'Another queue'],
					...(only ? [] : [/** @type {[string, string]} */ (['nowhere', 'None (delete the messages)'])]),
				],
			},
			{ name: 'target', label: 'Queue', suggestions: otherQueues },
			{ name: 'text', label: 'Body text filter', placeholder: 'all messages' },
			{ name: 'limit', label: 'Limit', kind: 'number', min: 1, placeholder: 'all', unit: 'messages' },
			{ name: 'rate', label: 'Rate limit', kind: 'number', min: 1, placeholder: 'unlimited', unit: 'messages/s' },
			{ name: 'copy', label: 'Copy the messages and keep the originals', kind: 'check', value: mode === 'copy' },
		],
		onOpen(f, d) {
			let timer = 0
			for (const name of ['text', 'limit', 'rate', 'copy']) f.byName[name].show(!only)
			const updatePreview = async () => {
				preview.abort()
				const { signal } = (preview = new AbortController())
				const v = f.values()
				const params = buildRequest(v)
				const [verb, pastTense] = verbsFor(params)
				const isDelete = v.destination === 'nowhere'
				f.byName.target.show(v.destination === 'to')
				if (!only) f.byName.copy.show(!isDelete)
				d.confirm(`${verb} ${only ? subject : 'messages'}`, false, isDelete)
				if ((v.destination === 'to' && !v.target) || f.invalidField()) return d.setStatus()
				const progressText = isDelete ? 'Counting messages' : 'Checking destinations'
				d.setStatus(progressText, ' …')
				const progress = h('span')
				const skip =
					!isDelete &&
					h(
						'button.small',
						{
							type: 'button',
							onclick() {
								preview.abort()
								expected = 0
								d.setStatus('Preview skipped. The number of messages is unknown.')
								d.confirm(`${verb} messages`)
							},
						},
						'Skip preview',
					)
				try {
					const job = await runRedrive(
						vhost,
						queue,
						{ ...params, rate: undefined, dry_run: true },
						signal,
						j => {
							if (signal.aborted || !j.scanned || j.state !== 'running') return
							setText(progress, `${progressText}: ${formatCount(j.scanned)} so far … `)
							if (!progress.isConnected) d.setStatus(progress, skip)
						},
					)
					const overflow = await describeOverflow(job.targets ?? [], signal)
					if (signal.aborted) return
					expected = job.moved
					d.setStatus(
						overflow,
						...(only && !expected && !describeSkipped(job)
							? ['The message is no longer in the queue.']
							: describeDryRun(job, vhost, pastTense)),
					)
					d.confirm(`${verb} ${only ? subject : pluralize(expected, 'message')}`, expected > 0, isDelete)
				} catch (err) {
					if (!signal.aborted) d.setStatus(/** @type {Error} */ (err).message)
				}
			}
			d.signal.addEventListener('abort', () => {
				preview.abort()
				clearTimeout(timer)
			})
			f.element.addEventListener('input', () => {
				// The preview on screen no longer describes the form.
				preview.abort()
				d.confirm('Checking…', false)
				clearTimeout(timer)
				timer = setTimeout(updatePreview, 250)
			})
			updatePreview()
		},
		onSubmit(v) {
			const finished = startMove(vhost, queue, buildRequest(v), expected)
			// Wait for single messages; larger jobs continue in the background.
			if (only) return finished.then(() => true)
		},
	})
}

/**
 * Deletes one message after a confirmation.
 * @param {string} vhost
 * @param {string} queue
 * @param {number} seq
 * @param {string} bodyPreview the start of the message body
 */
export const confirmDeleteMessage = (vhost, queue, seq, bodyPreview) =>
	showDialog({
		title: 'Delete this message?',
		danger: true,
		confirm: 'Delete 1 message',
		body: [h('p', 'The message will be deleted without being dead-lettered.'), h('p.code.preview', bodyPreview)],
		onSubmit: () => startMove(vhost, queue, { to: 'nowhere', filter: { seq: [seq] } }, 1).then(() => true),
	})
