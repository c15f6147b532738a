// The "Publish message" dialog. It stays open after publishing and remembers the last 20 messages.
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { formatList } from '../format.js'
import { parseJson, stringifyJson } from '../json.js'
import { pairsHelp, parsePairs } from './pairs.js'

const storageKey = 'leveret.published'

/** The message properties that the form can set, by their API names. */
const propertyFields = /** @type {Record<string, Partial<import('../form.js').FieldSpec>>} */ ({
	content_type: {},
	content_encoding: {},
	message_id: {},
	correlation_id: {},
	reply_to: {},
	expiration: { kind: 'number', unit: 'ms' },
	priority: { kind: 'number', max: 255 },
	timestamp: { kind: 'number', unit: 'seconds since 1970' },
	type: {},
	user_id: { help: 'Must be empty or your username, unless you have the tag impersonator.' },
	app_id: {},
})
export const propertyNames = Object.keys(propertyFields)

/**
 * Converts the value of a field to the type of its property. It returns undefined if the field is empty.
 * @param {string} name
 * @param {any} value
 */
export const propertyValue = (name, value) =>
	value === '' || value === undefined ? undefined : name === 'expiration' ? String(value) : value

/**
 * Returns the fields of a message.
 * @param {string} vhost
 * @param {Record<string, any>} values the initial values, by field name
 */
export async function messageFields(vhost, values) {
	const exchanges = await get(apiPath`exchanges/${vhost}` + '?columns=name').catch(() => [])
	/** @type {import('../form.js').FieldSpec[]} */
	const fields = [
		{
			name: 'exchange',
			label: 'Exchange',
			placeholder: 'default exchange',
			suggestions: exchanges.map((/** @type {any} */ x) => x.name).filter(Boolean),
		},
		{ name: 'routing_key', label: 'Routing key', code: true },
		{ name: 'payload', label: 'Body', kind: 'area', rows: 8, hint: describeJson },
		{
			name: 'payload_encoding',
			label: 'Body encoding',
			kind: 'choice',
			options: [
				['string', 'Text'],
				['base64', 'Base64'],
			],
		},
		{ name: 'transient', label: 'Transient (delivery mode 1)', kind: 'check' },
		{
			name: 'headers',
			label: 'Headers',
			kind: 'area',
			rows: 3,
			placeholder: 'name = value',
			help: pairsHelp,
			advanced: true,
		},
		...propertyNames.map(name => ({ name, label: name, advanced: true, ...propertyFields[name] })),
	]
	return fields.map(f => ({ ...f, value: values[f.name] }))
}

/**
 * Checks a body that looks like JSON.
 * @param {string} body
 */
function describeJson(body) {
	if (!/^\s*[[{]/.test(body)) return ''
	try {
		JSON.parse(body)
		return 'JSON'
	} catch (err) {
		return `Invalid JSON: ${/** @type {Error} */ (err).message}`
	}
}

/**
 * Names the queues that the message in a form reaches.
 * @param {string} vhost
 * @param {Record<string, any>} v the form's values
 * @param {string} prefix
 * @param {AbortSignal} [signal]
 */
export async function describeRoute(vhost, v, prefix, signal) {
	const headers = Object.entries(parsePairs(v.headers, 'headers')).filter(([, value]) => value !== null)
	const { queues } = await request(
		'POST',
		apiPath`leveret/exchanges/${vhost}/${v.exchange || 'amq.default'}/route`,
		{ routing_key: v.routing_key, headers: Object.fromEntries(headers) },
		{ signal },
	)
	return `${prefix} ${queues.length ? formatList(queues, 4) : 'no queue'}.`
}

/**
 * @param {string} vhost
 * @param {Record<string, any>} values the initial values, by field name
 */
export async function showPublishDialog(vhost, values) {
	const recent = /** @type {Record<string, any>[]} */ (parseJson(sessionStorage.getItem(storageKey) ?? '[]'))
	const recentSelect = h(
		'select',
		{ 'aria-label': 'Recent messages' },
		h('option', { value: '' }, 'Recent messages…'),
		recent.map((v, i) =>
			h(
				'option',
				{ value: String(i) },
				`${v.exchange || '(default)'} ${v.routing_key}: ${v.payload.slice(0, 40)}`,
			),
		),
	)
	await showDialog({
		title: 'Publish message',
		confirm: 'Publish',
		wide: true,
		footer: recent.length > 0 && recentSelect,
		fields: await messageFields(vhost, values),
		onOpen(f, d) {
			recentSelect.addEventListener('change', () => {
				if (!recentSelect.value) return
				const v = /** @type {Record<string, any>} */ ({
					payload_encoding: 'string',
					...recent[+recentSelect.value],
				})
				for (const field of Object.values(f.byName)) field.set(v[field.name])
				d.setStatus()
			})
		},
		async onSubmit(v, d) {
			const headers = parsePairs(v.headers, 'headers')
			const { routed } = await request(
				'POST',
				apiPath`exchanges/${vhost}/${v.exchange || 'amq.default'}/publish`,
				{
					routing_key: v.routing_key,
					payload: v.payload,
					payload_encoding: v.payload_encoding,
					properties: {
						...Object.fromEntries(propertyNames.map(n => [n, propertyValue(n, v[n])])),
						delivery_mode: v.transient ? 1 : 2,
						...(Object.keys(headers).length ? { headers } : {}),
					},
				},
			)
			const serialized = stringifyJson(
				[v, ...recent.filter(l => stringifyJson(l) !== stringifyJson(v))].slice(0, 20),
			)
			if (serialized.length < 1e6) sessionStorage.setItem(storageKey, serialized)
			d.setStatus(
				routed
					? h('b', await describeRoute(vhost, v, 'Routed to').catch(() => 'Published.'))
					: h('b.error', 'The message was unroutable and was dropped.'),
			)
			return false
		},
	})
}
