// The channel list: the channels of all connections.
import { get } from '../api.js'
import { h, setText } from '../dom.js'
import { formatCount, formatRate, pluralize } from '../format.js'
import { watch } from '../live.js'
import { link, scope } from '../location.js'
import { polledList } from '../polled-list.js'
import { session } from '../session.js'
import { linkCell, numberCell, textColumn } from '../table.js'

/**
 * @typedef {{
 *   name: string,
 *   label: string,
 *   user: string,
 *   vhost: string,
 *   node: string,
 *   mode: string,
 *   consumers: number,
 *   prefetch: number,
 *   unacked: number,
 *   unconfirmed: number,
 *   published: number,
 *   delivered: number,
 *   acked: number,
 * }} Channel
 */

const columns =
	'name,number,user,vhost,node,confirm,transactional,consumer_count,prefetch_count,messages_unacknowledged,' +
	'messages_unconfirmed,connection_details.name,message_stats.publish_details.rate,' +
	'message_stats.deliver_get_details.rate,message_stats.ack_details.rate'

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Channel[]>}
 */
async function loadChannels(signal) {
	/** @type {any[][]} */
	const [channels, connections] = await Promise.all([
		get('channels?columns=' + columns, { signal }),
		get('connections?columns=name,user_provided_name', { signal }),
	])
	const clients = new Map(connections.map(c => [c.name, c.user_provided_name]))
	return channels
		.filter(ch => !scope.vhost || ch.vhost === scope.vhost)
		.map(ch => {
			const client = clients.get(ch.connection_details?.name)
			const rateOf = (/** @type {string} */ name) => ch.message_stats?.[name + '_details']?.rate ?? 0
			return {
				name: ch.name,
				label: client ? `${client} (${ch.number})` : ch.name,
				user: ch.user,
				vhost: ch.vhost,
				node: ch.node,
				mode: ch.confirm ? 'confirm' : ch.transactional ? 'transactional' : '',
				consumers: ch.consumer_count,
				prefetch: ch.prefetch_count,
				unacked: ch.messages_unacknowledged,
				unconfirmed: ch.messages_unconfirmed,
				published: rateOf('publish'),
				delivered: rateOf('deliver_get'),
				acked: rateOf('ack'),
			}
		})
}

/**
 * @param {keyof Channel} name
 * @param {string} header
 * @param {(n: number) => string} format
 * @returns {import('../table.js').Column<Channel>}
 */
const numberColumn = (name, header, format) => ({
	name,
	header,
	num: true,
	render: (td, ch) => numberCell(td, format(Number(ch[name]))),
})

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('p.lead')
	const list = polledList(
		/** @type {import('../polled-list.js').ListSource<Channel>} */ ({
			label: 'Channels',
			load: loadChannels,
			key: ch => ch.name,
			sort: 'label',
			value: (ch, column) => ch[/** @type {keyof Channel} */ (column)],
			searchTexts: ch => [ch.label, ch.name, ch.user],
			onLoad: all => setText(subtitle, pluralize(all.length, 'channel')),
			empty: () => 'No channels.',
			columns: [
				{
					name: 'label',
					header: 'Channel',
					showOnPhone: true,
					width: '18%',
					render: (td, ch) => linkCell(td, ch.label, link('channels', ch.name)),
				},
				textColumn('user', 'User'),
				!scope.vhost && session.vhosts.length > 1 && { ...textColumn('vhost', 'Virtual host'), wideOnly: true },
				session.nodes > 1 && { ...textColumn('node', 'Node'), wideOnly: true, width: '10%' },
				textColumn('mode', 'Mode'),
				{ ...numberColumn('consumers', 'Consumers', formatCount), wideOnly: true },
				{ ...numberColumn('prefetch', 'Prefetch', formatCount), showOnPhone: true },
				{ ...numberColumn('unacked', 'Unacked', formatCount), showOnPhone: true },
				{ ...numberColumn('unconfirmed', 'Unconfirmed', formatCount), wideOnly: true },
				numberColumn('published', 'Published /s', formatRate),
				numberColumn('delivered', 'Delivered /s', formatRate),
				{ ...numberColumn('acked', 'Acked /s', formatRate), wideOnly: true },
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
			h('div', h('h1', 'Channels'), subtitle),
			h('div.actions', h('a.button', { href: '#/connections' }, 'Show connections'), list.menu),
		),
		h('div.filters', list.field),
		list.element,
	)
}
