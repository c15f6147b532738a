// The list of streams and topics. A topic is a super stream, and its partitions are not listed on their own.
import { pageHeader } from '../admin.js'
import { apiPath, get } from '../api.js'
import { showAddQueueDialog } from '../dialogs/add-queue.js'
import { h, setText } from '../dom.js'
import { formatCount, formatRate, formatSize, pluralize } from '../format.js'
import { watch } from '../live.js'
import { scope } from '../location.js'
import { polledList } from '../polled-list.js'
import { session } from '../session.js'
import {
	derivedColumn,
	formatRetention,
	formatTotal,
	listTabs,
	stateColumn,
	stateOrder,
	topicLink,
	topicStatus,
	totalColumn,
} from '../streams/common.js'
import { showAddTopicDialog } from '../streams/dialogs.js'
import { linkCell, numberCell, textColumn } from '../table.js'

/** @typedef {import('../streams/common.js').Topic} Topic */

/** @returns {(import('../table.js').Column<Topic> | false)[]} */
const columns = () => [
	{ name: 'name', header: 'Name', showOnPhone: true, render: (td, t) => linkCell(td, t.name, topicLink(t)) },
	!scope.vhost && session.vhosts.length > 1 && { ...textColumn('vhost', 'Virtual host'), width: '100px' },
	{
		...derivedColumn('super_stream', 'Type', t => (t.super_stream ? 'topic' : 'stream')),
		width: '68px',
		wideOnly: true,
	},
	stateColumn(topicStatus),
	{
		...derivedColumn('retention', 'Retention', formatRetention),
		title: 'The limits of each partition',
		width: '130px',
		wideOnly: true,
	},
	{ ...derivedColumn('partition_count', 'Partitions', t => formatCount(t.partition_count)), num: true, width: '84px' },
	{ ...totalColumn('messages', 'Messages'), width: '116px' },
	{ ...totalColumn('bytes', 'Size', formatSize), title: 'On disk, for one replica' },
	{ ...totalColumn('publish_rate', 'In /s', formatRate), width: '76px', wideOnly: true },
	{ ...totalColumn('consumers', 'Consumers'), title: 'A client counts once for each partition', wideOnly: true },
	{
		...totalColumn('group_count', 'Groups'),
		title: 'Kafka consumer groups and named offsets',
		width: '72px',
		render(td, t) {
			const count = formatTotal(t, 'group_count')
			if (!t.group_count) return numberCell(td, count)
			if (!td.firstElementChild) numberCell(td, '')
			linkCell(td, count, topicLink(t, 'consumer-groups'))
		},
	},
	{ ...totalColumn('lag', 'Lag'), title: 'Unread messages of the slowest group or consumer', showOnPhone: true },
]

/**
 * @param {Topic} t
 * @param {string} column
 */
function sortValue(t, column) {
	if (column === 'state') return stateOrder(topicStatus(t))
	if (column === 'retention') return t.retention?.max_age_ms ?? (t.retention?.max_bytes ? Number.MAX_VALUE : Infinity)
	return /** @type {any} */ (t)[column] ?? -1
}

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('span')
	const list = polledList(
		/** @type {import('../polled-list.js').ListSource<Topic>} */ ({
			label: 'Streams',
			load: signal => get(`leveret/streams${scope.vhost ? apiPath`/${scope.vhost}` : ''}`, { signal }),
			key: t => JSON.stringify([t.vhost, t.name, t.super_stream]),
			sort: 'name',
			value: sortValue,
			searchTexts: t => [t.name],
			onLoad(all) {
				const topics = all.filter(t => t.super_stream).length
				setText(
					subtitle,
					`${pluralize(all.length - topics, 'stream')} and ` +
						pluralize(topics, 'topic (super stream)', 'topics (super streams)') +
						(scope.vhost && ` in ${scope.vhost}`),
				)
			},
			empty: () =>
				'No streams yet. A stream keeps its messages after they are read, and a topic spreads them over partitions.',
			columns: columns(),
		}),
		query,
		signal,
	)
	watch({ limit: 1 })
	main.classList.add('filled', 'streams')
	main.append(
		pageHeader(
			'Streams',
			subtitle,
			session.permissions.some(p => p.configure) && [
				h('button', { onclick: () => showAddQueueDialog('stream') }, 'Add stream'),
				h('button.primary', { onclick: showAddTopicDialog }, 'Add topic'),
			],
			list.menu,
		),
		listTabs('#/streams'),
		h('div.filters', list.field),
		list.element,
	)
}
