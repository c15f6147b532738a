// The exchange list and the "Add exchange" dialog.
import { defaultVhost } from '../dialogs/add-queue.js'
import { apiPath, get, request } from '../api.js'
import { argumentField, filledValues, loadArguments } from '../arguments.js'
import { showDialog } from '../dialog.js'
import { otherArgumentsField, withPairs } from '../dialogs/pairs.js'
import { h, setAttr, setText } from '../dom.js'
import { formatRate, pluralize } from '../format.js'
import { link, scope } from '../location.js'
import { notify } from '../notifications.js'
import { polledList } from '../polled-list.js'
import { routeTest } from '../routing-test.js'
import { session } from '../session.js'
import { linkCell, numberCell } from '../table.js'

/**
 * @typedef {{
 *   name: string,
 *   vhost: string,
 *   type: string,
 *   durable: boolean,
 *   internal: boolean,
 *   policy?: string,
 *   messages_delayed?: number,
 *   message_stats?: any,
 * }} Exchange
 */

/** Descriptions of the exchange types. In RabbitMQ, most of the x- types come from plugins. */
export const typeDescriptions = /** @type {Record<string, string>} */ ({
	direct: 'Routes by exact match of the routing key.',
	topic: 'Routes by pattern: * matches one word, # matches zero or more words.',
	fanout: 'Routes every message to all bound queues.',
	headers: 'Routes by message headers and ignores the routing key.',
	'x-delayed-message': 'Delays each message by the milliseconds in its x-delay header.',
	'x-consistent-hash': 'Routes each key to one queue by consistent hashing, weighted by binding.',
	'x-message-deduplication': 'Drops duplicate messages.',
	'x-random': 'Routes each message to one random queue.',
	'x-local-random': 'Routes each message to one random queue on the local node.',
	'x-modulus-hash': 'Routes each key to one queue by its hash.',
	'x-recent-history': 'Replays recent messages to newly bound queues.',
})

const rateOf = (/** @type {Exchange} */ x, /** @type {string} */ direction) =>
	x.message_stats?.[`publish_${direction}_details`]?.rate ?? 0

export async function showAddExchangeDialog() {
	const vhosts = session.vhosts.filter(v => session.permissions.some(p => p.vhost === v))
	const all = (await loadArguments()).filter(a => a.for === 'exchange')
	const typeNames = all.find(a => a.name === 'alternate-exchange')?.types ?? Object.keys(typeDescriptions)
	await showDialog({
		title: 'Add exchange',
		confirm: 'Add exchange',
		fields: [
			{ name: 'name', label: 'Name', required: true },
			{ name: 'vhost', label: 'Virtual host', kind: 'select', options: vhosts, value: defaultVhost() },
			{
				name: 'type',
				label: 'Type',
				kind: 'select',
				options: typeNames,
				value: 'topic',
				help: typeDescriptions.topic,
			},
			...all.map(a => ({
				...argumentField(a, a.name),
				...(a.name === 'alternate-exchange'
					? { placeholder: 'none' }
					: a.name === 'x-delayed-type'
						? { options: a.choices }
						: {}),
			})),
			otherArgumentsField(),
			{
				name: 'internal',
				label: 'Internal (only other exchanges can route to it)',
				kind: 'check',
				advanced: true,
			},
			{ name: 'transient', label: 'Transient (deleted when the node restarts)', kind: 'check', advanced: true },
		],
		onOpen(f) {
			const syncFields = () => {
				const type = f.byName.type.get()
				f.byName.type.help(typeDescriptions[type] ?? '')
				for (const a of all) f.byName[a.name].show(a.types.includes(type))
			}
			f.element.addEventListener('input', syncFields)
			f.byName.vhost.show(vhosts.length > 1)
			syncFields()
		},
		async onSubmit(v) {
			const args = filledValues(
				v,
				all.filter(a => a.types.includes(v.type)).map(a => a.name),
			)
			const { created } = await request('PUT', apiPath`exchanges/${v.vhost}/${v.name}`, {
				type: v.type,
				durable: !v.transient,
				internal: v.internal,
				auto_delete: false,
				arguments: withPairs(args, v.otherArguments, 'otherArguments'),
			})
			notify(created ? `Added ${v.name}.` : `${v.name} already exists with the same settings.`)
			location.hash = link('exchanges', v.vhost, v.name)
		},
	})
}

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('p.lead')
	const showVhost = !scope.vhost && session.vhosts.length > 1
	const exchangeList = polledList(
		/** @type {import('../polled-list.js').ListSource<Exchange>} */ ({
			label: 'Exchanges',
			load: signal =>
				get(
					`exchanges${scope.vhost ? apiPath`/${scope.vhost}` : ''}` +
						'?columns=name,vhost,type,durable,internal,policy,messages_delayed,' +
						'message_stats.publish_in_details.rate,message_stats.publish_out_details.rate',
					{ signal },
				),
			key: x => JSON.stringify([x.vhost, x.name]),
			sort: 'in',
			descending: true,
			// When sorted by rate, idle amq.* exchanges come last.
			value: (x, column) =>
				column === 'in' || column === 'out'
					? rateOf(x, column) + (x.name.startsWith('amq.') ? -1 : 0)
					: (/** @type {any} */ (x)[column] ?? ''),
			searchTexts: x => [x.name],
			onLoad(all) {
				setText(subtitle, `${pluralize(all.length, 'exchange')}${scope.vhost ? ` in ${scope.vhost}` : ''}`)
			},
			empty: () => 'No exchanges are visible to your user.',
			columns: [
				{
					name: 'name',
					header: 'Name',
					showOnPhone: true,
					width: '32%',
					render: (td, x) =>
						linkCell(td, x.name || '(default)', link('exchanges', x.vhost, x.name || 'amq.default')),
				},
				showVhost && {
					name: 'vhost',
					header: 'Virtual host',
					render: (td, x) => {
						setText(td, x.vhost)
						setAttr(td, 'title', x.vhost)
					},
				},
				{
					name: 'type',
					header: 'Type',
					showOnPhone: true,
					render: (td, x) => {
						setText(td, x.type)
						setAttr(td, 'title', typeDescriptions[x.type])
					},
				},
				{ name: 'policy', header: 'Policy', wideOnly: true, render: (td, x) => setText(td, x.policy ?? '') },
				{
					name: 'messages_delayed',
					header: 'Delayed',
					num: true,
					wideOnly: true,
					render: (td, x) => setText(td, x.messages_delayed ?? ''),
				},
				{
					name: 'in',
					header: 'In /s',
					num: true,
					showOnPhone: true,
					render: (td, x) => numberCell(td, formatRate(rateOf(x, 'in'))),
				},
				{
					name: 'out',
					header: 'Out /s',
					num: true,
					title: 'Messages routed to queues, counted once per queue',
					render: (td, x) => numberCell(td, formatRate(rateOf(x, 'out'))),
				},
			],
		}),
		query,
		signal,
	)
	const exchangeSelect = h('select', { 'aria-label': 'Exchange' })
	const vhost = defaultVhost()
	const test = routeTest(
		vhost,
		() => exchangeSelect.value,
		() => {},
		'',
		exchangeSelect,
	)
	// The list reports the error.
	get(apiPath`exchanges/${vhost}` + '?columns=name,internal', { signal }).then(
		all =>
			exchangeSelect.append(
				...all
					.filter((/** @type {any} */ x) => x.name && !x.internal)
					.sort(
						(/** @type {any} */ a, /** @type {any} */ b) =>
							Number(a.name.startsWith('amq.')) - Number(b.name.startsWith('amq.')),
					)
					.map((/** @type {any} */ x) => h('option', { value: x.name }, x.name)),
			),
		() => {},
	)
	main.classList.add('filled')
	main.append(
		h(
			'header.title',
			h('div', h('h1', 'Exchanges'), subtitle),
			h(
				'div.actions',
				h('a.button', { href: '#/map' }, 'Show map'),
				h('button.primary', { onclick: showAddExchangeDialog }, 'Add exchange'),
				exchangeList.menu,
			),
		),
		h('div.filters', exchangeList.field, test),
		exchangeList.element,
	)
}
