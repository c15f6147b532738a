// The retained MQTT messages of a virtual host. There may be a million, so the node filters them and sends one page.
import { pageHeader } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h, setChildren, setText } from '../dom.js'
import { formatDateTime, formatSize, pluralize } from '../format.js'
import { liveTable } from '../live-table.js'
import { poll, watch } from '../live.js'
import { updateQuery } from '../location.js'
import { notify } from '../notifications.js'
import { requestSeen } from '../seen.js'

/**
 * @typedef {{
 *   topic: string,
 *   qos: number,
 *   expires_at: number | null,
 *   payload_bytes: number,
 *   payload: string,
 *   payload_encoding: string,
 * }} Retained
 */

const previewBytes = 120

/** @param {Retained} m */
const preview = m =>
	m.payload_encoding === 'base64' ? '(binary)' : m.payload + (m.payload_bytes > previewBytes ? '…' : '')

/**
 * Deletes the retained messages that match a topic filter, after a confirmation that shows their number.
 * @param {string} path
 * @param {string} filter
 */
function confirmDelete(path, filter) {
	const url = (/** @type {string} */ filter) => `${path}?${new URLSearchParams({ filter })}`
	return showDialog({
		title: 'Delete retained messages?',
		danger: true,
		confirm: 'Delete',
		body: h('p', 'New subscribers will not receive the deleted messages. Current subscribers are not notified.'),
		fields: [{ name: 'filter', label: 'Topic filter', required: true, value: filter }],
		async review(values, signal) {
			const { deleted, refused } = await request('DELETE', url(values.filter) + '&dry_run=true', undefined, {
				signal,
			})
			return {
				content:
					refused > 0 && h('p', `You lack the permission to delete ${pluralize(refused, 'other message')}.`),
				confirm: `Delete ${pluralize(deleted, 'message')}`,
				blocked: !deleted,
				key: values.filter, // the node checks the count, which may keep changing
				data: deleted,
			}
		},
		async onSubmit(values, _, __, { data: seen = 0 }) {
			const { deleted } = await requestSeen(seen, 'DELETE', url(values.filter))
			notify(`Deleted ${pluralize(deleted, 'retained message')}.`)
		},
	})
}

/** @type {import('../location.js').Page} */
export default async function page(main, { args, query, signal }) {
	const vhost = args[args.length - 1]
	const path = apiPath`leveret/mqtt/retained/${vhost}`
	let filter = query.get('filter') ?? ''
	let cursors = [''] // the topics after which the earlier pages and this one start
	let latest = 0 // identifies the last request, because responses may overtake each other
	const subtitle = h('span')
	const error = h('span.error', { role: 'alert' })
	const pager = h('p.actions')
	const remove = (/** @type {string} */ filter) => confirmDelete(path, filter).then(reload)
	const table = liveTable({
		title: 'Messages',
		empty: 'No retained messages. An MQTT client retains a message by publishing it with the retain flag.',
		key: (/** @type {Retained} */ m) => m.topic,
		columns: [
			['Topic', m => m.topic],
			['QoS#', m => String(m.qos)],
			['Size#', m => formatSize(m.payload_bytes)],
			['Payload', preview],
			['Expires', m => (m.expires_at ? formatDateTime(m.expires_at) : 'never')],
			['Actions', m => ({ text: 'Delete…', onClick: () => remove(m.topic) })],
		],
	})
	const field = h('input', {
		type: 'search',
		placeholder: 'sensors/+/temperature',
		'aria-label': 'Topic filter',
		value: filter,
		spellcheck: 'false',
		oninput() {
			filter = field.value
			updateQuery({ filter })
			turnTo([''])
		},
	})
	/** @param {string[]} to */
	function turnTo(to) {
		cursors = to
		reload().catch(err => signal.aborted || setText(error, err.message))
	}

	async function reload() {
		const id = ++latest
		const params = new URLSearchParams({ filter, after: cursors.at(-1) ?? '', truncate: String(previewBytes) })
		const response = await get(`${path}?${params}`, { signal }).catch(err => {
			if (err.status !== 400) throw err
		})
		if (id !== latest) return
		setText(error, response ? '' : 'Invalid topic filter')
		if (!response) return
		setText(
			subtitle,
			`${pluralize(response.count, 'message')} (${formatSize(response.bytes)}) in ${vhost}` +
				(response.wills ? `, and ${pluralize(response.wills, 'delayed will')}` : ''),
		)
		table.show(response.items, response.count ? 'No matching retained messages that you may read.' : undefined)
		const key = JSON.stringify([cursors, response.next])
		if (pager.dataset.key === key) return // keeps the focus
		pager.dataset.key = key
		setChildren(
			pager,
			cursors.length > 1 && h('button', { onclick: () => turnTo(cursors.slice(0, -1)) }, 'Previous page'),
			response.next && h('button', { onclick: () => turnTo([...cursors, response.next]) }, 'Next page'),
		)
	}
	await reload()
	main.append(
		pageHeader(
			'Retained MQTT messages',
			subtitle,
			h('button.danger', { onclick: () => remove(filter) }, 'Delete matching…'),
		),
		h('div.filters', h('span.name-filter', field, error)),
		table.element,
		pager,
	)
	watch({ limit: 1 })
	poll(signal, reload)
}
