// Dialogs that redrive, move, copy or delete messages. A dry run previews the result.
import { apiPath, get } from '../api.js'
import { showDialog } from '../dialog.js'
import { showRemoteBroker } from '../links/remote-broker.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDuration, formatList, pluralize } from '../format.js'
import { describeOverflow, describeSkipped, runRedrive, startDiscard, startMove, verbsFor } from '../jobs.js'
import { live } from '../live.js'
import { link } from '../location.js'
import { previewShovelMove, shovelMoveFields, startShovelMove } from '../links/move.js'
import { isPolicymaker, session } from '../session.js'

/** @typedef {import('../jobs.js').Job} Job */

/**
 * Describes the result of a dry run.
 * @param {Job} job
 * @param {string} vhost
 * @param {string} pastTense the past participle of the action, such as "Moved"
 */
export function describeDryRun(job, vhost, pastTense) {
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
 * Returns the destinations outside the queue's virtual host. They need a shovel, and so the policymaker tag.
 * @returns {[string, string][]}
 */
function shovelDestinations() {
	if (!isPolicymaker()) return []
	const all = /** @type {[string, string][]} */ ([
		['vhost', 'Queue in another virtual host'],
		['broker', 'Queue on another broker'],
	])
	return session.vhosts.length > 1 ? all : all.slice(1)
}

export const alarmNote = () =>
	!!live.last?.findings.some(f => f.code === 'alarm') &&
	h('p', h('b', 'An alarm is in effect, which can hold the move until it clears.'))

/**
 * Describes what slows a move within a virtual host, and what it leaves behind. Such a move is no consumer, so the
 * queue's pause, limits and groups do not apply.
 * @param {number} count
 * @param {number | undefined} rate
 */
function describePace(count, rate) {
	const { name, delayed = 0, unacked = 0 } = live.last?.queue ?? {}
	const staying = [
		...(delayed ? [pluralize(delayed, 'scheduled or retrying message')] : []),
		...(unacked ? [pluralize(unacked, 'unacknowledged message')] : []),
	]
	return [
		!!rate && count > rate && h('p', `At this rate, it takes about ${formatDuration((count / rate) * 1000)}.`),
		staying.length > 0 && h('p', `${formatList(staying)} will stay in ${name}.`),
	]
}

const usesShovel = (/** @type {Record<string, any>} */ v) => v.destination === 'vhost' || v.destination === 'broker'

/**
 * Previews a move by shovel in its dialog.
 * @param {string} vhost
 * @param {string} queue
 * @param {Record<string, any>} v
 * @param {import('../dialog.js').DialogHandle} d
 * @param {AbortSignal} signal
 */
async function showShovelPreview(vhost, queue, v, d, signal) {
	try {
		const { content, count, targetExists } = await previewShovelMove(vhost, queue, v, signal)
		const targets = targetExists ? [{ vhost: v.targetVhost, queue: v.target, messages: count }] : []
		const overflow = await describeOverflow(targets, signal, true)
		if (signal.aborted) return
		d.setStatus(overflow, content, count > 0 && alarmNote())
		d.confirm(count ? `Move ${pluralize(count, 'message')}` : 'Move messages', count > 0)
	} catch (err) {
		if (!signal.aborted) d.setStatus(/** @type {Error} */ (err).message)
	}
}

/**
 * Reports whether a queue dead-letters each message with the message's own routing key.
 * @param {string} vhost
 * @param {string} queue
 */
async function deadLettersByOwnKey(vhost, queue) {
	const path = apiPath`queues/${vhost}/${queue}` + '?columns=arguments,effective_policy_definition'
	const q = await get(path).catch(() => ({})) // the preview reports a queue that cannot be read
	const has = (/** @type {string} */ key) =>
		(q.arguments?.['x-' + key] ?? q.effective_policy_definition?.[key]) !== undefined
	return has('dead-letter-exchange') && !has('dead-letter-routing-key')
}

/** @param {Record<string, any>} v */
const otherQueue = v => (v.keepRoute ? { queue: v.target } : { exchange: 'amq.default', routing_key: v.target })

/**
 * Opens the dialog that moves messages. isDeadLetter marks a dead-letter queue, and from lists its source queues. only
 * restricts the job to these sequence numbers, and mode preselects moving or copying. parked selects the parked
 * messages instead of the ready ones.
 * @param {string} vhost
 * @param {string} queue
 * @param {{isDeadLetter?: boolean, from?: string[], only?: number[], mode?: 'move' | 'copy', parked?: boolean}} o
 * @returns {Promise<boolean>} whether a job was started
 */
export async function showMoveDialog(vhost, queue, o) {
	const { only, mode, parked = false, isDeadLetter = parked && !mode, from = parked ? [queue] : [] } = o
	const needsKeys = deadLettersByOwnKey(vhost, queue)
	const otherQueues = (
		await get(apiPath`queues/${vhost}` + '?page=1&page_size=200&columns=name').catch(() => ({ items: [] }))
	).items
		.map((/** @type {any} */ q) => q.name)
		.filter((/** @type {string} */ n) => n !== queue)
	let preview = new AbortController()
	let expected = 0
	/** @param {Record<string, any>} v */
	const buildRequest = v => ({
		to: v.destination === 'to' ? otherQueue(v) : v.destination,
		...(v.copy && v.destination !== 'nowhere' ? { copy: true } : {}),
		...(v.text || only || parked
			? { filter: { ...(v.text && { text: v.text }), ...(only && { seq: only }), ...(parked && { state: 'parked' }) } }
			: {}),
		...(v.rate ? { rate: v.rate } : {}),
		...(v.limit ? { limit: v.limit } : {}),
	})
	const subject = only?.length === 1 ? 'this message' : 'messages'
	return showDialog({
		title: only
			? `${mode === 'copy' ? 'Copy' : 'Move'} ${subject}`
			: isDeadLetter
				? `Redrive ${parked ? 'parked messages' : 'dead letters'}`
				: `Move messages from ${queue}`,
		confirm: 'Move messages',
		wide: !only,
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
					...(only || parked ? [] : shovelDestinations()),
					...(only ? [] : [/** @type {[string, string]} */ (['nowhere', 'None (delete the messages)'])]),
				],
			},
			...shovelMoveFields(vhost),
			{ name: 'target', label: 'Queue', suggestions: otherQueues },
			{ name: 'keepRoute', label: 'Keep the routing keys', kind: 'check', value: await needsKeys },
			{ name: 'text', label: 'Body text filter', placeholder: 'all messages' },
			{ name: 'limit', label: 'Limit', kind: 'number', min: 1, placeholder: 'all', unit: 'messages' },
			{ name: 'rate', label: 'Rate limit', kind: 'number', min: 1, placeholder: 'unlimited', unit: 'messages/s' },
			{ name: 'copy', label: 'Copy the messages and keep the originals', kind: 'check', value: mode === 'copy' },
		],
		onOpen(f, d) {
			let timer = 0
			const syncFields = () => {
				const v = f.values()
				f.byName.targetVhost.show(v.destination === 'vhost')
				showRemoteBroker(f, 'dest-uri', v.destination === 'broker')
				for (const name of ['target', 'keepRoute']) f.byName[name].show(v.destination === 'to' || usesShovel(v))
				for (const name of ['text', 'limit', 'rate']) f.byName[name].show(!only && !usesShovel(v))
				f.byName.copy.show(!only && !usesShovel(v) && v.destination !== 'nowhere')
			}
			const updatePreview = async () => {
				preview.abort()
				const { signal } = (preview = new AbortController())
				const v = f.values()
				if (usesShovel(v)) {
					d.confirm('Move messages', false, false)
					return showShovelPreview(vhost, queue, v, d, signal)
				}
				const params = buildRequest(v)
				const [verb, pastTense] = verbsFor(params)
				const isDelete = v.destination === 'nowhere'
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
						!only && describePace(expected, v.rate),
						!isDelete && expected > 0 && alarmNote(),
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
				syncFields()
				// The preview on screen no longer describes the form.
				preview.abort()
				d.confirm('Checking…', false)
				clearTimeout(timer)
				timer = setTimeout(updatePreview, 250)
			})
			syncFields()
			updatePreview()
		},
		onSubmit(v) {
			if (usesShovel(v)) return startShovelMove(vhost, queue, v)
			if (v.destination === 'nowhere') return startDiscard(vhost, queue, buildRequest(v), expected)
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
 * @param {boolean} parked
 */
export const confirmDeleteMessage = (vhost, queue, seq, bodyPreview, parked) =>
	showDialog({
		title: 'Delete this message?',
		danger: true,
		confirm: 'Delete 1 message',
		body: [h('p', 'The message will be deleted without being dead-lettered.'), h('p.code.preview', bodyPreview)],
		onSubmit() {
			const filter = { seq: [seq], ...(parked && { state: 'parked' }) }
			return startMove(vhost, queue, { to: 'nowhere', filter }, 1).then(() => true)
		},
	})
