// The "Add queue" dialog. It can also declare and bind a dead-letter queue.
import { apiPath, get, request } from '../api.js'
import { argumentField, filledValues, loadArguments } from '../arguments.js'
import { copyAsCurl, copyDisabledReason } from '../clipboard.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { formatList } from '../format.js'
import { link, scope } from '../location.js'
import { notify } from '../notifications.js'
import { session } from '../session.js'
import { formatPairs, otherArgumentsField, withPairs } from './pairs.js'

/** The arguments that are shown outside "Advanced settings", with overrides for their fields. */
const basicArguments = /** @type {Record<string, Partial<import('../form.js').FieldSpec>>} */ ({
	'x-dead-letter-exchange': { kind: 'select', options: [['', 'None (discard dead letters)']] },
	'x-dead-letter-routing-key': { code: true, placeholder: 'original routing key' },
	'x-max-length': { unit: 'messages' },
	'x-overflow': {
		help:
			'drop-head drops the oldest message. The others reject new messages; reject-publish-dlx also ' +
			'dead-letters them.',
	},
	'x-max-age': { help: 'A duration such as 12h or 7d. 1m is a minute, and 1M a month.' },
})

/** The arguments that the node refuses or ignores without another argument. */
const prerequisites = /** @type {Record<string, string>} */ ({
	'x-delivery-rate-period': 'x-delivery-rate',
	'x-delivery-burst': 'x-delivery-rate',
	'x-group-mode': 'x-group-by',
	'x-group-max-in-flight': 'x-group-mode',
	'x-group-rate': 'x-group-by',
	'x-group-rate-period': 'x-group-rate',
	'x-group-burst': 'x-group-rate',
	'x-group-max-length': 'x-group-by',
	'x-cancel-by-publish': 'x-id-by',
	'x-stream-compaction-dirty-percent': 'x-stream-compaction',
	'x-stream-compaction-min-lag': 'x-stream-compaction',
	'x-stream-compaction-max-lag': 'x-stream-compaction',
	'x-stream-tombstone-retention': 'x-stream-compaction',
})

/**
 * Reports whether the form's other values allow an argument. If not, its field is hidden and its value is ignored.
 * @param {string} name
 * @param {Record<string, any>} v
 * @returns {boolean}
 */
function isAllowed(name, v) {
	const base = prerequisites[name]
	if (!base) return true
	return (base === 'x-group-mode' ? v[base] === 'fair' : !!v[base]) && isAllowed(base, v)
}

/** Returns the virtual host to preselect in a form. */
export const defaultVhost = () => scope.vhost || session.permissions[0]?.vhost || session.vhosts[0] || '/'

/** Returns the type of a queue that an application declares in the virtual host without x-queue-type. */
const loadDefaultType = async (/** @type {string} */ vhost) =>
	/** @type {string} */ ((await get(apiPath`leveret/vhosts/${vhost}/defaults`)).queue_type)

/** @param {'stream'} [onlyType] replaces the choice of a type */
export async function showAddQueueDialog(onlyType) {
	const vhosts = session.vhosts.filter(v => session.permissions.some(p => p.vhost === v))
	if (!vhosts.length) return notify('You have no permissions in any virtual host.', { error: true })
	const initialVhost = vhosts.includes(defaultVhost()) ? defaultVhost() : vhosts[0]
	const loadTypeFor = async (/** @type {string} */ vhost) => onlyType ?? loadDefaultType(vhost)
	const initialType = await loadTypeFor(initialVhost)
	const all = (await loadArguments()).filter(a => a.for === 'queue' && a.name !== 'x-queue-type')
	const spec = (/** @type {import('../arguments.js').Argument} */ a) => ({
		...argumentField(a, a.name),
		...(basicArguments[a.name] ? { help: '', ...basicArguments[a.name] } : { advanced: true }),
	})
	const basicFields = Object.keys(basicArguments)
		.flatMap(name => all.filter(a => a.name === name))
		.map(spec)
	const advancedFields = all.filter(a => !basicArguments[a.name]).map(spec)
	let values = () => /** @type {Record<string, any>} */ ({})
	let vhostLoaded = Promise.resolve() // resolves when the form shows the defaults of the selected virtual host
	const copy = async () => {
		const { path, body } = buildRequest(values(), all)
		return copyAsCurl(path, body)
	}
	await showDialog({
		title: `Add ${onlyType ?? 'queue'}`,
		confirm: `Add ${onlyType ?? 'queue'}`,
		wide: true,
		footer: !copyDisabledReason && h('button.plain', { type: 'button', onclick: copy }, 'Copy as curl'),
		fields: [
			{ name: 'name', label: 'Name', required: true, placeholder: 'orders.export' },
			{ name: 'vhost', label: 'Virtual host', kind: 'select', options: vhosts, value: initialVhost },
			{
				name: 'x-queue-type',
				label: 'Type',
				key: 'x-queue-type',
				kind: 'choice',
				value: initialType,
				help: describeDefaultType(initialType),
				options: [
					['classic', 'Classic'],
					['quorum', 'Quorum'],
					['stream', 'Stream'],
				],
			},
			...basicFields.slice(0, 2),
			{ name: 'addDeadLetterQueue', label: '', kind: 'check' },
			...basicFields.slice(2),
			...advancedFields,
			otherArgumentsField(),
			{ name: 'transient', label: 'Transient (deleted when the node restarts)', kind: 'check', advanced: true },
		],
		onOpen(f, d) {
			const { byName } = f
			values = f.values
			byName['x-queue-type'].show(!onlyType)
			const notifyEdit = () => f.element.dispatchEvent(new Event('input'))
			const syncFields = () => {
				const type = byName['x-queue-type'].get()
				const v = f.values()
				for (const a of all) byName[a.name].show(a.types.includes(type) && isAllowed(a.name, v))
				byName.transient.show(type === 'classic')
				if (!hasLengthLimit(v, type)) byName['x-overflow'].show(false)
				const exchange = byName['x-dead-letter-exchange'].get()
				const hasDeadLetterExchange = type !== 'stream' && !!exchange
				byName['x-dead-letter-routing-key'].show(hasDeadLetterExchange)
				byName.addDeadLetterQueue.show(hasDeadLetterExchange)
				const label = byName.addDeadLetterQueue.element.querySelector('label')
				if (label?.lastChild)
					label.lastChild.textContent = ` Add the dead-letter queue ${byName.name.get() || 'NAME'}.failed`
			}
			const loadExchanges = async () => {
				const all = await get(apiPath`exchanges/${byName.vhost.get()}` + '?columns=name,internal', {
					signal: d.signal,
				})
				const select = /** @type {HTMLSelectElement} */ (
					byName['x-dead-letter-exchange'].element.querySelector('select')
				)
				const previous = select.value
				select.replaceChildren(
					h('option', { value: '' }, 'None (discard dead letters)'),
					h('option', { value: 'amq.default' }, 'Default exchange (routes by queue name)'),
					...all
						.filter((/** @type {any} */ x) => x.name && !x.name.startsWith('amq.'))
						.map((/** @type {any} */ x) => h('option', { value: x.name }, x.name)),
				)
				select.value = previous
				syncFields()
			}
			/** Shows which queues would currently receive the dead letters. */
			const previewDeadLetters = async () => {
				const x = byName['x-dead-letter-exchange']
				const v = f.values()
				const args = buildRequest({ ...v, addDeadLetterQueue: true }, all).body.arguments
				if (!x.get()) return x.help('')
				const { queues } = await request(
					'POST',
					apiPath`leveret/exchanges/${v.vhost}/${x.get()}/route`,
					{ routing_key: args['x-dead-letter-routing-key'], headers: {} },
					{ signal: d.signal },
				)
				x.help(
					queues.length
						? `Dead letters will be routed to ${formatList(queues, 2)}.`
						: 'No queue is bound to receive these dead letters yet.',
				)
				byName.addDeadLetterQueue.set(!queues.length)
				notifyEdit()
			}
			// The preview is only a hint.
			byName['x-dead-letter-exchange'].element.addEventListener('change', () => {
				previewDeadLetters().catch(() => {})
			})
			f.element.addEventListener('input', syncFields)
			let isTypeChosen = false
			byName['x-queue-type'].element.addEventListener('input', () => {
				isTypeChosen = true
			})
			byName.vhost.element.addEventListener('change', () => {
				const vhost = byName.vhost.get()
				vhostLoaded = Promise.all([loadTypeFor(vhost), loadExchanges()]).then(([type]) => {
					if (vhost !== byName.vhost.get()) return
					if (!isTypeChosen) byName['x-queue-type'].set(type)
					byName['x-queue-type'].help(describeDefaultType(type))
					notifyEdit()
				})
			})
			byName.vhost.show(vhosts.length > 1)
			syncFields()
			loadExchanges().catch(() => {})
		},
		async review(v) {
			await vhostLoaded // if this changes the type, the dialog discards the review and does not submit
			return reviewQueue(v, all)
		},
		async onSubmit(v) {
			const { path, body } = buildRequest(v, all)
			const deadLetterExchange = body.arguments['x-dead-letter-exchange']
			const { created } = await request('PUT', path, body)
			if (v.addDeadLetterQueue && deadLetterExchange !== undefined) {
				const key = body.arguments['x-dead-letter-routing-key']
				const deadLetterQueue = deadLetterExchange ? v.name + '.failed' : key
				await request('PUT', apiPath`queues/${v.vhost}/${deadLetterQueue}`, {
					...body,
					arguments: { 'x-queue-type': v['x-queue-type'] },
				})
				if (deadLetterExchange)
					await request('POST', apiPath`bindings/${v.vhost}/e/${deadLetterExchange}/q/${deadLetterQueue}`, {
						routing_key: key,
						arguments: {},
					})
			}
			notify(created ? `Added ${v.name}.` : `${v.name} already exists with the same settings.`)
			location.hash = link('queues', v.vhost, v.name)
		},
	})
}

/** @param {string} type */
const describeDefaultType = type => `The default in this virtual host is ${type}.`

/**
 * Lists the arguments that the queue will get, and the dead-letter queue.
 * @param {Record<string, any>} v
 * @param {import('../arguments.js').Argument[]} all
 * @returns {import('../dialog.js').Review}
 */
function reviewQueue(v, all) {
	const args = buildRequest(v, all).body.arguments
	const { 'x-dead-letter-exchange': exchange, 'x-dead-letter-routing-key': key } = args
	const addsQueue = v.addDeadLetterQueue && exchange !== undefined
	return {
		content: [
			h('p', 'Arguments: ', h('span.code', formatPairs(args).replaceAll('\n', ', '))),
			addsQueue &&
				h(
					'p',
					exchange
						? `Also adds the queue ${v.name}.failed, and binds it to ${exchange} with the routing key ${key}.`
						: `Also adds the queue ${key}.`,
				),
		],
		// The user has not typed the routing key, and may not have set the checkbox.
		key: addsQueue ? JSON.stringify([exchange, key]) : '',
	}
}

/**
 * Reports whether a length limit is set, so that x-overflow applies.
 * @param {Record<string, any>} v
 * @param {string} type
 */
const hasLengthLimit = (v, type) =>
	type !== 'stream' && (v['x-max-length'] !== undefined || v['x-max-length-bytes'] !== undefined)

/**
 * Builds the request that declares the queue.
 * @param {Record<string, any>} v the form's values
 * @param {import('../arguments.js').Argument[]} all
 */
function buildRequest(v, all) {
	const type = v['x-queue-type']
	const args = /** @type {Record<string, any>} */ (
		filledValues(
			v,
			all.filter(a => a.types.includes(type) && isAllowed(a.name, v)).map(a => a.name),
		)
	)
	if (!hasLengthLimit(v, type)) delete args['x-overflow']
	if (args['x-dead-letter-exchange'] === 'amq.default') args['x-dead-letter-exchange'] = ''
	if (args['x-dead-letter-exchange'] === undefined) delete args['x-dead-letter-routing-key']
	// The default exchange routes by queue name.
	else if (v.addDeadLetterQueue)
		args['x-dead-letter-routing-key'] ??= args['x-dead-letter-exchange'] ? v.name : v.name + '.failed'
	return {
		path: apiPath`queues/${v.vhost}/${v.name}`,
		body: {
			durable: !(v.transient && type === 'classic'),
			auto_delete: false,
			arguments: withPairs({ 'x-queue-type': type, ...args }, v.otherArguments, 'otherArguments'),
		},
	}
}
