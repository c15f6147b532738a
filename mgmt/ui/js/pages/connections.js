// The connection list. Connections with the same client-provided name are grouped into one expandable row.
import { get } from '../api.js'
import { h, setAttr, setText, statusBadge, updateBadge } from '../dom.js'
import {
	clientId,
	formatCount,
	formatDateTime,
	formatDuration,
	formatProtocol,
	formatSize,
	pluralize,
} from '../format.js'
import { live, watch } from '../live.js'
import { link, scope } from '../location.js'
import { polledList } from '../polled-list.js'
import { session } from '../session.js'
import { linkCell, numberCell, textColumn } from '../table.js'

/**
 * @typedef {{
 *   name: string,
 *   client: string,
 *   user: string,
 *   vhost: string,
 *   state: string,
 *   channels: number,
 *   unacked: number,
 *   in: number,
 *   out: number,
 *   library: string,
 *   since: number,
 *   node: string,
 *   peer: string,
 *   tls: string,
 *   protocol: string,
 *   container: string,
 *   group?: Connection[],
 * }} Connection
 */

const columns =
	'name,node,user_provided_name,user,vhost,state,channels,connected_at,client_properties.product,' +
	'client_properties.version,client_properties.platform,recv_oct_details.rate,send_oct_details.rate,' +
	'peer_host,peer_port,ssl,ssl_protocol,protocol,container_id,client_properties.client_id,' +
	'mqtt.messages_unacknowledged'

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Connection[]>}
 */
async function loadConnections(signal) {
	const [connections, channels] = await Promise.all([
		get('connections?columns=' + columns, { signal }),
		get('channels?columns=connection_details.name,messages_unacknowledged', { signal }),
	])
	const sessions = connections.some((/** @type {any} */ c) => c.protocol === 'AMQP 1-0')
		? await get('leveret/amqp10/sessions?columns=connection_name,outgoing_unsettled_deliveries', { signal })
		: []
	const unackedByConnection = /** @type {Map<string, number>} */ (new Map())
	const addUnacked = (/** @type {string} */ name, /** @type {number} */ n) =>
		unackedByConnection.set(name, (unackedByConnection.get(name) ?? 0) + n)
	for (const c of channels) addUnacked(c.connection_details?.name, c.messages_unacknowledged)
	for (const s of sessions) addUnacked(s.connection_name, s.outgoing_unsettled_deliveries)
	return connections
		.filter((/** @type {any} */ c) => !scope.vhost || c.vhost === scope.vhost)
		.map((/** @type {any} */ c) => ({
			name: c.name,
			client: c.user_provided_name ?? clientId(c) ?? c.container_id ?? '',
			container: c.container_id ?? '',
			user: c.user,
			vhost: c.vhost,
			state: c.state,
			channels: c.channels,
			unacked: c.mqtt?.messages_unacknowledged ?? unackedByConnection.get(c.name) ?? 0,
			in: c.recv_oct_details?.rate ?? 0,
			out: c.send_oct_details?.rate ?? 0,
			library: [c.client_properties?.product, c.client_properties?.version].filter(Boolean).join(' '),
			since: c.connected_at,
			node: c.node,
			peer: `${String(c.peer_host).includes(':') ? `[${c.peer_host}]` : c.peer_host}:${c.peer_port}`,
			tls: c.ssl ? String(c.ssl_protocol).replace(/^tlsv/i, '') : 'no',
			protocol: formatProtocol(c.protocol),
		}))
}

/** Returns the connection and client names of slow or stalled consumers. */
const slowConsumers = () =>
	new Set(
		(live.last?.findings ?? [])
			.filter(f => f.code === 'slow_consumer' || f.code === 'consumer_socket_stalled')
			.flatMap(f => [f.evidence.connection, ...(f.evidence.consumers ?? [])]),
	)

/**
 * @param {{name: string, client: string, state: string}} c
 * @returns {[string, string]}
 */
export function connectionStatus(c) {
	if (c.state === 'blocked' || c.state === 'blocking') return ['bad', 'Blocked by alarm']
	if (slowConsumers().has(c.name) || (c.client && slowConsumers().has(c.client))) return ['warn', 'Slow consumer']
	return c.state === 'flow' ? ['warn', 'Flow control'] : ['ok', 'Running']
}

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('p.lead')
	const expanded = /** @type {Set<string>} */ (new Set())
	const showVhost = !scope.vhost && session.vhosts.length > 1
	const clientKey = (/** @type {Connection} */ c) => JSON.stringify([c.client || c.name, c.user, c.vhost])

	/**
	 * Groups connections with the same client name, user and virtual host.
	 * @param {Connection[]} rows
	 */
	function groupByClient(rows) {
		const groups = Map.groupBy(rows, clientKey)
		return [...groups].flatMap(([key, all]) => {
			if (all.length === 1) return all
			const sum = (/** @type {'channels' | 'unacked' | 'in' | 'out'} */ field) =>
				all.reduce((n, c) => n + c[field], 0)
			const worst = all.find(c => connectionStatus(c)[0] !== 'ok') ?? all[0]
			const distinct = (/** @type {(c: Connection) => string} */ of) =>
				[...new Set(all.map(of))].sort().join(', ')
			const groupRow = {
				...worst,
				node: distinct(c => c.node),
				peer: distinct(c => c.peer.replace(/:\d+$/, '')),
				tls: distinct(c => c.tls),
				protocol: distinct(c => c.protocol),
				name: key,
				channels: sum('channels'),
				unacked: sum('unacked'),
				in: sum('in'),
				out: sum('out'),
				since: Math.min(...all.map(c => c.since)),
				group: all,
			}
			return expanded.has(key) ? [groupRow, ...all] : [groupRow]
		})
	}

	/**
	 * @param {HTMLElement} td
	 * @param {Connection} c
	 */
	function renderName(td, c) {
		if (!c.group) {
			linkCell(td, expanded.has(clientKey(c)) ? c.name : c.client || c.name, link('connections', c.name))
			td.classList.toggle('inner', expanded.has(clientKey(c)))
			return
		}
		const b =
			td.querySelector('button') ??
			td.appendChild(
				h('button.plain.group', {
					type: 'button',
					onclick: () => {
						expanded.has(c.name) ? expanded.delete(c.name) : expanded.add(c.name)
						connectionList.render()
					},
				}),
			)
		setText(b, `${expanded.has(c.name) ? '▾' : '▸'} ${c.client} × ${formatCount(c.group.length)}`)
		setAttr(b, 'aria-expanded', String(expanded.has(c.name)))
	}

	const connectionList = polledList(
		/** @type {import('../polled-list.js').ListSource<Connection>} */ ({
			label: 'Connections',
			load: loadConnections,
			arrange: groupByClient,
			key: c => c.name,
			sort: 'client',
			value: (c, column) =>
				column === 'client'
					? (c.client || '\uffff' + c.name).toLowerCase()
					: column === 'state'
						? connectionStatus(c)[1]
						: /** @type {any} */ (c)[column],
			searchTexts: c => [c.client, c.name, c.user, c.protocol, c.container].filter(Boolean),
			onLoad(all) {
				setText(
					subtitle,
					`${pluralize(all.length, 'connection')} from ` +
						`${pluralize(new Set(all.map(clientKey)).size, 'client')}`,
				)
			},
			empty: () => 'No connections.',
			columns: [
				{ name: 'client', header: 'Client', showOnPhone: true, width: '14%', render: renderName },
				{ ...textColumn('peer', 'Peer address'), width: '12%' },
				{ ...textColumn('protocol', 'Protocol'), width: '124px', wideOnly: true },
				{ ...textColumn('tls', 'TLS'), width: '56px', title: 'TLS version' },
				textColumn('user', 'User'),
				showVhost && { ...textColumn('vhost', 'Virtual host'), width: '96px' },
				{
					name: 'state',
					header: 'State',
					showOnPhone: true,
					width: '148px',
					render: (td, c) =>
						updateBadge(
							td.firstElementChild ?? td.appendChild(statusBadge('idle', '')),
							...connectionStatus(c),
						),
				},
				{
					name: 'channels',
					header: 'Channels',
					title: 'Channels, or the sessions of an AMQP 1.0 connection',
					num: true,
					render: (td, c) => numberCell(td, formatCount(c.channels)),
				},
				{
					name: 'unacked',
					header: 'Unacked',
					num: true,
					showOnPhone: true,
					render: (td, c) => numberCell(td, formatCount(c.unacked)),
				},
				{
					name: 'in',
					header: 'In',
					num: true,
					render: (td, c) => numberCell(td, `${formatSize(Math.round(c.in))}/s`),
				},
				{
					name: 'out',
					header: 'Out',
					num: true,
					render: (td, c) => numberCell(td, `${formatSize(Math.round(c.out))}/s`),
				},
				// There is no space for both; the connection's page shows the library too.
				session.nodes < 2 && { ...textColumn('library', 'Library'), wideOnly: true, width: '10%' },
				session.nodes > 1 && { ...textColumn('node', 'Node'), wideOnly: true, width: '10%' },
				{
					name: 'since',
					header: 'Uptime',
					num: true,
					wideOnly: true,
					render: (td, c) => {
						setText(td, formatDuration(Date.now() - c.since))
						setAttr(td, 'title', formatDateTime(c.since))
					},
				},
			],
		}),
		query,
		signal,
	)
	watch({ limit: 1 })
	main.classList.add('filled')
	main.append(
		h(
			'header.title',
			h('div', h('h1', 'Connections'), subtitle),
			h('div.actions', h('a.button', { href: '#/channels' }, 'Show channels'), connectionList.menu),
		),
		h('div.filters', connectionList.field),
		connectionList.element,
	)
}
