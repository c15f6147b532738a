// The page of one connection: its channels, AMQP 1.0 sessions, subscriptions or stream protocol clients, and its
// properties.
import { connectionSessions } from '../amqp10-sessions.js'
import { apiPath, get } from '../api.js'
import { confirmCancelConsumer, confirmCloseConnection } from '../destructive.js'
import { h, setChildren, setText, statusBadge, syncChildren, updateBadge } from '../dom.js'
import {
	clientId,
	formatCount,
	formatDateTime,
	formatDuration,
	formatProtocol,
	formatRate,
	formatSize,
	formatValue,
	pluralize,
} from '../format.js'
import { poll, watch } from '../live.js'
import { link } from '../location.js'
import { menu } from '../menu.js'
import { session } from '../session.js'
import { connectionClients } from './stream-clients.js'
import { connectionSubscriptions, sessionProperties } from './connection-subscriptions.js'
import { connectionStatus } from './connections.js'

/**
 * @param {number} total bytes
 * @param {number} [rate] bytes per second
 */
const formatTraffic = (total, rate) => `${formatSize(total)}, ${formatSize(Math.round(rate ?? 0))}/s`

/** @type {import('../location.js').Page} */
export default async function page(main, { args, signal }) {
	const name = args[args.length - 1].replace(/ \(\d+\)$/, '') // a channel's URL opens its connection
	const c = await get(apiPath`connections/${name}`, { signal })
	const client = c.user_provided_name ?? clientId(c) ?? (c.container_id || c.name)
	const state = statusBadge('ok', '')
	const subtitle = h('p.lead')
	const banner = h('div.banners')
	const rows = h('tbody')
	const properties = h('dl.properties')
	const streamTables = c.protocol === 'stream' ? connectionClients(c.vhost, name, signal) : null
	const sessionTables = c.protocol === 'AMQP 1-0' ? connectionSessions(c, client, signal) : null
	const subscriptions = c.mqtt || c.stomp ? connectionSubscriptions(c, signal) : null
	main.append(
		h(
			'header.title',
			h(
				'div',
				h('p.crumbs', h('a', { href: '#/connections' }, 'Connections')),
				h('div.named', h('h1', { 'data-title': client }, client), state),
				subtitle,
			),
			h(
				'div.actions',
				c.mqtt && h('a.button', { href: link('mqtt', 'retained', c.vhost) }, 'Show retained messages'),
				h(
					'button.danger',
					{
						onclick: () =>
							confirmCloseConnection(
								c.vhost,
								name,
								client,
								unacked ? `The connection has ${pluralize(unacked, 'unacknowledged message')}.` : '',
								c.protocol,
							).then(done => {
								if (done) location.hash = '#/connections'
							}),
					},
					'Close…',
				),
			),
		),
		banner,
		(streamTables ?? sessionTables ?? subscriptions)?.element ?? '',
		h(
			'section.box.settings',
			{ hidden: !!streamTables || !!sessionTables || !!c.mqtt || c.protocol === 'Kafka' },
			h('h2', 'Channels'),
			h(
				'div.scrollable',
				{ tabindex: 0 },
				h(
					'table',
					h(
						'thead',
						h(
							'tr',
							h('th', 'Channel'),
							h('th', 'Consumed queues'),
							h('th.num', 'Prefetch'),
							h('th.num', 'Unacked'),
							h('th.num', 'Published /s'),
							h('th.num', 'Delivered /s'),
							h('th.num', 'Acked /s'),
							h('td'),
						),
					),
					rows,
				),
			),
		),
		h(
			'div.charts.pair',
			h('section.box.settings', h('h2', 'Connection'), properties),
			h(
				'section.box.settings',
				h('h2', 'Client properties'),
				h(
					'dl.properties',
					Object.entries(c.client_properties ?? {}).map(([consumer, v]) => [
						h('dt', consumer.replaceAll('_', ' ')),
						h(
							'dd',
							v && typeof v === 'object'
								? Object.keys(v)
										.filter(n => v[n] === true)
										.join(', ') || formatValue(v)
								: formatValue(v),
						),
					]),
				),
			),
		),
	)
	let unacked = 0
	const consumers = /** @type {Map<string, any[]>} */ (new Map())
	/**
	 * Creates a channel's menu, which cancels its consumers.
	 * @param {string} channel
	 */
	const channelMenu = channel =>
		menu({ label: '⋯', name: `Actions for channel ${channel}`, plain: true }, () => {
			const all = consumers.get(channel) ?? []
			return all.length
				? all.slice(0, 50).map(consumer => ({
						text:
							`Cancel consumer of ${consumer.queue.name}` +
							(all.filter(o => o.queue.name === consumer.queue.name).length > 1
								? `, ${consumer.consumer_tag}`
								: '') +
							'…',
						danger: true,
						onSelect: () =>
							confirmCancelConsumer({
								vhost: c.vhost,
								queue: consumer.queue.name,
								channel,
								tag: consumer.consumer_tag,
								client,
								unacked: consumer.messages_unacknowledged,
							}).then(reload),
					}))
				: ['No consumers']
		})

	async function reload() {
		const [current, channels, unsettled] = await Promise.all([
			get(apiPath`connections/${name}`, { signal }),
			get(apiPath`connections/${name}/channels`, { signal }),
			sessionTables?.reload(),
			streamTables?.reload(),
			subscriptions?.reload(),
		])
		const details = await Promise.all(
			channels
				.slice(0, 50)
				.map((/** @type {any} */ ch) => get(apiPath`channels/${ch.name}`, { signal }).catch(() => ch)),
		)
		unacked =
			unsettled ??
			current.mqtt?.messages_unacknowledged ??
			channels.reduce((/** @type {number} */ n, /** @type {any} */ ch) => n + ch.messages_unacknowledged, 0)
		updateBadge(state, ...connectionStatus({ name, client, state: current.state }))
		setText(
			subtitle,
			`${current.user} in ${current.vhost}, connected ${session.nodes > 1 ? `to ${current.node} ` : ''}for ` +
				`${formatDuration(Date.now() - current.connected_at)}`,
		)
		setChildren(
			properties,
			Object.entries({
				Address: current.name,
				Protocol: formatProtocol(current.protocol),
				...(sessionTables && { 'Container ID': current.container_id }),
				...sessionProperties(current),
				'Connected at': formatDateTime(current.connected_at),
				'From client': formatTraffic(current.recv_oct, current.recv_oct_details?.rate),
				'To client': formatTraffic(current.send_oct, current.send_oct_details?.rate),
				...(current.protocol !== 'Kafka' && {
					[c.mqtt ? 'Keepalive' : 'Heartbeat']: current.timeout ? `${current.timeout} s` : 'none',
					...(!subscriptions && { 'Frame max': formatSize(current.frame_max) }),
				}),
				...(!c.mqtt && { Authentication: current.auth_mechanism }),
				TLS: current.ssl ? `${current.ssl_protocol}, ${current.ssl_cipher}` : 'no',
			}).map(([consumer, v]) => [h('dt', consumer), h('dd', v)]),
		)
		const rateOf = (/** @type {any} */ ch, /** @type {string} */ n) =>
			formatRate(ch.message_stats?.[n + '_details']?.rate ?? 0)
		syncChildren(
			rows,
			details,
			ch => ch.name,
			ch =>
				h(
					'tr',
					h('td'),
					h('td.name'),
					...Array.from({ length: 5 }, () => h('td.num')),
					h('td.num', channelMenu(ch.name).element),
				),
			(tr, ch) => {
				consumers.set(ch.name, ch.consumer_details ?? [])
				const queues = [
					...new Set((ch.consumer_details ?? []).map((/** @type {any} */ consumer) => consumer.queue.name)),
				]
				setText(
					tr.cells[0],
					`${ch.number}${ch.confirm ? ', confirm mode' : ''}${ch.transactional ? ', transactional' : ''}`,
				)
				if (tr.cells[1].dataset.key !== queues.join('\n')) {
					tr.cells[1].dataset.key = queues.join('\n')
					setChildren(
						tr.cells[1],
						queues
							.slice(0, 5)
							.map((q, i) => [
								i ? ', ' : '',
								h(
									'a',
									{ href: link('queues', ch.vhost, /** @type {string} */ (q)) },
									/** @type {string} */ (q),
								),
							]),
						queues.length > 5 && ` and ${queues.length - 5} more`,
					)
				}
				;[
					formatCount(ch.prefetch_count),
					formatCount(ch.messages_unacknowledged),
					rateOf(ch, 'publish'),
					rateOf(ch, 'deliver_get'),
					rateOf(ch, 'ack'),
				].forEach((label, i) => setText(tr.cells[i + 2], label))
			},
		)
	}
	watch({ limit: 1 })
	await reload()
	poll(signal, () =>
		reload().catch(err => {
			if (err.status !== 404) throw err
			setChildren(
				banner,
				h(
					'p.banner',
					{ 'data-state': 'bad' },
					h('b', 'This connection is closed.'),
					' Showing its last known state. ',
					h('a', { href: '#/connections' }, 'Go to connections'),
				),
			)
			return false
		}),
	)
}
