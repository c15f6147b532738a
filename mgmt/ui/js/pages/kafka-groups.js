// The list of Kafka consumer groups.
import { pageHeader } from '../admin.js'
import { apiPath, get } from '../api.js'
import { h, setText } from '../dom.js'
import { formatCount, pluralize } from '../format.js'
import { watch } from '../live.js'
import { link, scope } from '../location.js'
import { polledList } from '../polled-list.js'
import { session } from '../session.js'
import { groupStatus, listTabs, stateColumn } from '../streams/common.js'
import { linkCell, numberCell, textColumn } from '../table.js'

/**
 * @typedef {{
 *   name: string,
 *   vhost: string,
 *   node: string,
 *   state: string,
 *   generation: number,
 *   protocol: string,
 *   member_count: number,
 *   topics: string[],
 *   lag: number | null,
 *   expires_at: number | null,
 * }} Group
 */

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('span')
	const list = polledList(
		/** @type {import('../polled-list.js').ListSource<Group & {topic_names: string}>} */ ({
			label: 'Consumer groups',
			load: async signal =>
				(await get(`leveret/kafka/groups${scope.vhost ? apiPath`/${scope.vhost}` : ''}`, { signal })).map(
					(/** @type {Group} */ g) => ({ ...g, topic_names: g.topics.join(', ') }),
				),
			key: g => JSON.stringify([g.vhost, g.name]),
			sort: 'name',
			value: (g, column) => /** @type {any} */ (g)[column] ?? -1,
			searchTexts: g => [g.name, ...g.topics],
			onLoad(all) {
				setText(subtitle, `${pluralize(all.length, 'group')}${scope.vhost ? ` in ${scope.vhost}` : ''}`)
			},
			onError(err) {
				if (err.status === 503) setText(subtitle, 'The coordinator is unavailable, so this list may be out of date.')
			},
			empty: () => 'No consumer groups. A group appears when a Kafka client joins it or commits an offset.',
			columns: [
				{
					name: 'name',
					header: 'Name',
					showOnPhone: true,
					width: '32%',
					render: (td, g) => linkCell(td, g.name, link('kafka', 'groups', g.vhost, g.name)),
				},
				!scope.vhost && session.vhosts.length > 1 && textColumn('vhost', 'Virtual host'),
				stateColumn(groupStatus),
				textColumn('topic_names', 'Topics'),
				{
					name: 'member_count',
					header: 'Members',
					num: true,
					render: (td, g) => numberCell(td, formatCount(g.member_count)),
				},
				{
					name: 'lag',
					header: 'Lag',
					num: true,
					showOnPhone: true,
					render: (td, g) => numberCell(td, formatCount(g.lag ?? NaN)),
				},
			],
		}),
		query,
		signal,
	)
	watch({ limit: 1 })
	main.classList.add('filled')
	main.append(
		pageHeader('Kafka groups', subtitle, list.menu),
		listTabs('#/kafka/groups'),
		h('div.filters', list.field),
		list.element,
	)
}
