// The "Republish message" dialog. The node copies the message, so the dialog sends only what the user has edited.
import { ApiError, apiPath, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { isSameJson } from '../json.js'
import { payloadBytes } from '../payload.js'
import { formatPairs, parsePairs } from './pairs.js'
import { describeRoute, messageFields, propertyNames, propertyValue, showPublishDialog } from './publish.js'

/** @typedef {import('../pages/messages.js').Message} Message */

/**
 * Returns the body as the form shows it. A text area changes all line endings to LF, so a body with CRLF is converted
 * back, and one with mixed line endings is edited as Base64.
 * @param {Message} m
 */
function editableBody(m) {
	const hasCr = m.payload.includes('\r')
	if (m.payload_encoding === 'base64') return { text: m.payload, encoding: 'base64', lineEnd: '\n' }
	if (!hasCr || !/\r(?!\n)|(?<!\r)\n/.test(m.payload))
		return { text: m.payload, encoding: 'string', lineEnd: hasCr ? '\r\n' : '\n' }
	const text = btoa(Array.from(payloadBytes(m), b => String.fromCharCode(b)).join(''))
	return { text, encoding: 'base64', lineEnd: '\n' }
}

/**
 * Returns the entries that differ between two objects. A removed entry has the value null.
 * @param {Record<string, any>} before
 * @param {Record<string, any>} after
 */
const editsOf = (before, after) =>
	Object.fromEntries(
		Object.keys({ ...before, ...after })
			.filter(name => !isSameJson(before[name], after[name]))
			.map(name => [name, Object.hasOwn(after, name) ? after[name] : null]),
	)

/**
 * @param {string} vhost
 * @param {string} queue
 * @param {Message} m
 */
export async function showRepublishDialog(vhost, queue, m) {
	const { headers = {}, ...properties } = m.properties
	const origin = headers['x-death']?.at?.(-1) // the oldest entry has the original exchange and routing key
	const body = editableBody(m)
	const isTruncated = payloadBytes(m).length < m.payload_bytes
	const shown = {
		...properties,
		exchange: String(origin?.exchange ?? m.exchange),
		routing_key: String(origin?.['routing-keys']?.[0] ?? m.routing_key),
		payload: body.text,
		payload_encoding: body.encoding,
		transient: properties.delivery_mode !== 2,
		headers: formatPairs(headers),
	}
	let initial = /** @type {Record<string, any>} */ ({})
	/** @param {Record<string, any>} v */
	const buildRequest = v => {
		const isEdited = (/** @type {string} */ name) => !isSameJson(v[name], initial[name])
		const destination = /** @type {const} */ (['exchange', 'routing_key'])
			.filter(name => isEdited(name) || shown[name] !== m[name])
			.map(name => [name, isEdited(name) ? v[name] : shown[name]])
		return {
			seq: m.seq,
			checksum: m.checksum,
			...Object.fromEntries(destination),
			...(isEdited('payload') || isEdited('payload_encoding')
				? { payload: v.payload.replaceAll('\n', body.lineEnd), payload_encoding: v.payload_encoding }
				: {}),
			properties: {
				...Object.fromEntries(propertyNames.filter(isEdited).map(n => [n, propertyValue(n, v[n]) ?? null])),
				...(isEdited('transient') ? { delivery_mode: v.transient ? 1 : 2 } : {}),
			},
			headers: editsOf(parsePairs(initial.headers), parsePairs(v.headers, 'headers')),
		}
	}
	await showDialog({
		title: 'Republish message',
		confirm: 'Publish copy',
		wide: true,
		body: h('p.muted', 'The original stays in the queue. The parts that you do not edit are copied byte for byte.'),
		fields: await messageFields(vhost, shown),
		onOpen(f) {
			initial = f.values()
			for (const name of ['payload', 'payload_encoding']) f.byName[name].show(!isTruncated)
		},
		async review(v, signal) {
			const { properties, headers, payload } = buildRequest(v)
			const edited = [
				...(payload === undefined ? [] : ['body']),
				...Object.keys(properties),
				...Object.keys(headers).map(name => `header ${name}`),
			]
			return {
				content: [
					h('p', edited.length ? `Edited: ${edited.join(', ')}.` : 'The copy will be identical.'),
					h('p', await describeRoute(vhost, v, 'Will be routed to', signal)),
				],
			}
		},
		async onSubmit(v, d) {
			try {
				const { routed } = await request(
					'POST',
					apiPath`leveret/queues/${vhost}/${queue}/republish`,
					buildRequest(v),
				)
				d.setStatus(
					routed
						? h('b', await describeRoute(vhost, v, 'Routed to').catch(() => 'Published.'))
						: h('b.error', 'The message was unroutable and was dropped.'),
				)
			} catch (err) {
				if (!(err instanceof ApiError) || err.status !== 404 || isTruncated) throw err
				const publishAsNew = () => {
					d.close()
					showPublishDialog(vhost, v)
				}
				const cause =
					err.error === 'message_not_found'
						? 'The original is no longer available.'
						: 'The queue was deleted, or its node runs an older release.'
				d.setStatus(
					h('p', h('b.error', `${cause} Nothing was published.`)),
					h('p', 'You can publish the text of this form, but header types and line endings may differ.'),
					h('button.small', { type: 'button', onclick: publishAsNew }, 'Edit as new message'),
				)
			}
			return false
		},
	})
}
