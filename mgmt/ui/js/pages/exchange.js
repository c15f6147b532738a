// The page of one exchange: its publish rate, its bindings and the routing test.
import { staticTable } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { showBindDialog, unbind } from '../dialogs/bind.js'
import { copyLinkItem } from '../clipboard.js'
import { exchangeDependents } from '../dependents.js'
import { showDialog as question } from '../dialog.js'
import { h, setChildren, setText, svg, syncChildren } from '../dom.js'
import { formatCount, formatDateTime, formatDuration, formatRate, formatValue, pluralize } from '../format.js'
import { poll, watch } from '../live.js'
import { link } from '../location.js'
import { menu } from '../menu.js'
import { notify, runAction } from '../notifications.js'
import { showPublishDialog } from '../dialogs/publish.js'
import { routeTest } from '../routing-test.js'
import { requestSeen } from '../seen.js'
import { hasPermission } from '../session.js'
import { settingsTable } from '../settings.js'
import { parkedReasons } from '../status.js'
import { createTabs } from '../tabs.js'
import { exchangeChart } from '../traffic.js'
import { typeDescriptions } from './exchanges.js'

/** @typedef {import('../dialogs/bind.js').Binding} Binding */

const maxBindings = 200 // the filter finds the bindings beyond this limit

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [vhost, name, tab], query, signal }) {
	const path = apiPath`exchanges/${vhost}/${name}`
	const x = await get(path, { signal })
	const isNamed = x.name !== ''
	const mayBind = isNamed && hasPermission('read', vhost, name)
	const publishRate = h('b.in', '0')
	const rows = h('ul.bindings')
	const footnote = h('p.muted')
	const banners = h('div.banners')
	const filter = h('input', {
		type: 'search',
		placeholder: 'Filter bindings',
		'aria-label': 'Filter bindings',
		spellcheck: 'false',
		oninput: () => render(),
	})
	let bindings = /** @type {Binding[]} */ ([])
	let incoming = /** @type {Binding[]} */ ([]) // the bindings from other exchanges to this one
	const incomingSection = h('section.subsection')
	let routeResult = /** @type {import('../routing-test.js').RouteResult | null} */ (null)
	const queueStats = /** @type {Map<string, any>} */ (new Map())

	const remove = async () => {
		const delayed = (await get(path + '?columns=messages_delayed')).messages_delayed ?? 0
		const count = bindings.length + incoming.length
		const dependents = await exchangeDependents(vhost, name, bindings)
		await question({
			title: `Delete ${name}?`,
			danger: true,
			confirm: delayed ? `Delete exchange and ${pluralize(delayed, 'message')}` : 'Delete exchange',
			confirmText: count || delayed || dependents.length ? name : undefined,
			body: [
				h(
					'p',
					delayed > 0 && `${pluralize(delayed, 'delayed message')} will be deleted. `,
					count > 0 && `${pluralize(count, 'binding')} will be removed. `,
					'Publishing to this exchange will fail.',
				),
				dependents.map(text => h('p', text)),
			],
			async onSubmit() {
				await requestSeen(delayed, 'DELETE', path)
				notify(`Deleted ${name}.`)
				location.hash = '#/exchanges'
			},
		})
	}
	const moreMenu = menu({ label: '⋯', name: 'More actions', plain: true }, () => [
		copyLinkItem,
		isNamed &&
			!name.startsWith('amq.') &&
			hasPermission('configure', vhost, name) && { text: 'Delete…', danger: true, onSelect: remove },
	])
	const bindHere = (/** @type {string} */ key = '') => showBindDialog({ vhost, exchange: name, key }, reload)

	/**
	 * Reports whether the last routing test matched a binding.
	 * @param {Binding} b
	 */
	const isMatched = b =>
		!!routeResult &&
		(routeResult.via
			? routeResult.via.some(
					v =>
						v.exchange === b.source &&
						v.properties_key === b.properties_key &&
						(v.queue === b.destination || b.destination_type === 'exchange'),
				)
			: routeResult.queues.includes(b.destination))

	function render() {
		const filterText = filter.value.toLowerCase()
		const matching = bindings.filter(
			b => !filterText || (b.destination + '\n' + b.routing_key).toLowerCase().includes(filterText),
		)
		const shown = matching
			.map(b => ({ b, on: isMatched(b) }))
			.sort((a, b) => Number(b.on) - Number(a.on))
			.slice(0, maxBindings)
		syncChildren(
			rows,
			shown,
			s => JSON.stringify([s.b.destination, s.b.destination_type, s.b.properties_key]),
			({ b }) =>
				h(
					'li',
					h(
						'span.code.key',
						{ title: b.routing_key },
						b.routing_key ||
							Object.entries(b.arguments)
								.filter(([k]) => k !== 'x-match')
								.map(([k, v]) => `${k} = ${v}`)
								.join(b.arguments['x-match'] === 'any' ? ' or ' : ', ') ||
							'(no routing key)',
					),
					svg(
						'svg',
						{ viewBox: '0 0 100 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
						svg('line', { x1: 0, x2: 100, y1: 5, y2: 5, 'vector-effect': 'non-scaling-stroke' }),
					),
					h('i'),
					h(
						'a.name',
						{
							href: link(b.destination_type === 'queue' ? 'queues' : 'exchanges', vhost, b.destination),
							title: b.destination,
						},
						b.destination,
					),
					h('span.num'),
					h('span.num'),
					mayBind
						? menu({ label: '⋯', name: `Actions for binding to ${b.destination}`, plain: true }, () => [
								{ text: 'Unbind', onSelect: () => unbind(vhost, b, reload) },
							]).element
						: h('span'),
				),
			(li, { b, on: matched }) => {
				li.classList.toggle('on', matched)
				li.classList.toggle('off', !!routeResult && !matched)
				const q = queueStats.get(b.destination)
				setText(
					li.children[4],
					b.destination_type !== 'queue' ? 'exchange' : q ? `${formatCount(q.messages_ready)} ready` : '',
				)
				setText(li.children[5], q ? `${formatRate(q.message_stats?.publish_details?.rate ?? 0)} in /s` : '')
			},
		)
		filter.hidden = bindings.length < 12
		setText(
			footnote,
			!isNamed
				? 'The default exchange routes each message to the queue named by its routing key.'
				: !bindings.length
					? 'No bindings. Messages are unroutable unless an alternate exchange is set.'
					: matching.length > shown.length
						? `and ${formatCount(matching.length - shown.length)} more. Use the filter to find them.`
						: '',
		)
	}

	async function reload() {
		const [current, all, sources, unroutable] = await Promise.all([
			get(path, { signal }),
			isNamed ? get(`${path}/bindings/source`, { signal }) : [],
			isNamed ? get(`${path}/bindings/destination`, { signal }) : [],
			get(apiPath`leveret/unroutable/${vhost}`, { signal }).catch(() => []),
		])
		bindings = all
		// Rendering again would close an open menu.
		if (JSON.stringify(sources) !== JSON.stringify(incoming))
			setChildren(incomingSection, incomingBindings(vhost, sources, reload))
		incoming = sources
		setText(publishRate, formatRate(current.message_stats?.publish_in_details?.rate ?? 0))
		const targets = [
			...new Set(bindings.filter(b => b.destination_type === 'queue').map(b => b.destination)),
		].slice(0, 40)
		if (targets.length && targets.length < 12) {
			await Promise.all(
				targets.map(async t =>
					queueStats.set(
						t,
						await get(
							apiPath`queues/${vhost}/${t}` +
								'?columns=messages_ready,message_stats.publish_details.rate',
							{ signal },
						).catch(() => undefined),
					),
				),
			)
		} else if (targets.length) {
			for (const q of await get(
				apiPath`queues/${vhost}` + '?columns=name,messages_ready,message_stats.publish_details.rate',
				{ signal },
			))
				queueStats.set(q.name, q)
		}
		const recentUnroutable = unroutable.filter(
			(/** @type {any} */ u) => u.exchange === x.name && Date.now() - u.last_at < 3600_000,
		)
		syncChildren(
			banners,
			recentUnroutable.slice(0, 5),
			(/** @type {any} */ u) => JSON.stringify([u.routing_key, u.headers]),
			u =>
				h(
					'p.banner',
					{ 'data-state': 'warn' },
					h('span', h('b', 'Unroutable'), h('span.code', u.routing_key), ' ', h('span')),
					mayBind && h('button.small', { onclick: () => bindHere(u.routing_key) }, 'Bind queue'),
				),
			(p, u) =>
				setText(
					p.firstChild.lastChild,
					`${pluralize(u.count, 'message')} ${u.mandatory ? 'returned' : 'dropped'}, most recently ` +
						`${formatDuration(Date.now() - u.last_at)} ago.`,
				),
		)
		render()
	}

	main.append(
		h(
			'header.title',
			h(
				'div',
				h(
					'p.crumbs',
					h('a', { href: '#/exchanges' }, 'Exchanges'),
					' in ',
					h('a', { href: `#/exchanges?vhost=${encodeURIComponent(vhost)}` }, vhost),
				),
				h('h1', { 'data-title': name }, x.name || '(default)'),
				h(
					'p.lead',
					[
						x.type,
						x.durable ? 'durable' : 'transient',
						x.internal && 'internal',
						x.policy && `policy ${x.policy}`,
					]
						.filter(Boolean)
						.join(' · '),
					'. ',
					isNamed ? typeDescriptions[x.type] : 'Routes by queue name.',
				),
			),
			h(
				'div.actions',
				name === 'amq.topic' &&
					h('a.button', { href: link('mqtt', 'retained', vhost) }, 'Show retained messages'),
				x.arguments['x-super-stream'] &&
					h('a.button', { href: link('stream', 'super-streams', vhost, name, 'partitions') }, 'Show partitions'),
				!x.internal &&
					hasPermission('write', vhost, name) &&
					h('button.primary', { onclick: () => showPublishDialog(vhost, { exchange: x.name }) }, 'Publish'),
				mayBind && h('button', { onclick: () => bindHere() }, 'Bind queue'),
				mayBind &&
					h(
						'button',
						{ onclick: () => showBindDialog({ vhost, exchange: name, toExchange: true }, reload) },
						'Bind exchange',
					),
				moreMenu.element,
			),
		),
		banners,
	)
	const bindingsTab = h(
		'section.box.exchange',
		routeTest(
			vhost,
			() => x.name,
			a => {
				routeResult = a
				render()
			},
			query.get('key') ?? '',
		),
		h('div.fan', h('div.queue', publishRate, h('small', 'published /s')), h('div', filter, rows, footnote)),
	)
	if (isNamed)
		main.append(
			createTabs(link('exchanges', vhost, name), tab, signal, [
				{ name: 'bindings', label: 'Bindings', render: () => h('div', bindingsTab, incomingSection) },
				hasDelayTab(x) && {
					name: 'delayed',
					label: 'Delayed',
					render: s => delayedMessages(vhost, name, s),
				},
				x.messages_parked > 0 && { name: 'parked', label: 'Parked', render: s => parkedMessages(vhost, name, s) },
				{ name: 'charts', label: 'Charts', render: s => exchangeChart(s, path) },
				{ name: 'settings', label: 'Settings', render: () => settingsTable(x) },
			]).element,
		)
	else main.append(bindingsTab, h('div.subsection', exchangeChart(signal, path)))
	watch({ limit: 1 })
	await reload()
	poll(signal, () =>
		reload().catch(err => {
			if (err.status !== 404) throw err
			setChildren(banners, h('p.banner', { 'data-state': 'bad' }, h('b', 'This exchange was deleted.')))
		}),
	)
}

/**
 * Renders the bindings through which an exchange receives messages from other exchanges.
 * @param {string} vhost
 * @param {Binding[]} all
 * @param {() => any} onChange
 */
const incomingBindings = (vhost, all, onChange) =>
	all.length > 0 && [
		h('h2', 'Bindings from other exchanges'),
		staticTable(
			['Source', 'Routing key', 'Arguments', ''],
			all
				.slice(0, maxBindings)
				.map(b => [
					h('a', { href: link('exchanges', vhost, b.source) }, b.source),
					h('span.code', b.routing_key),
					h('span.code', Object.keys(b.arguments).length > 0 && formatValue(b.arguments)),
					hasPermission('write', vhost, b.destination) &&
						menu({ label: '⋯', name: `Actions for binding from ${b.source}`, plain: true }, () => [
							{ text: 'Unbind', onSelect: () => unbind(vhost, b, onChange) },
						]).element,
				]),
		),
		all.length > maxBindings && h('p.muted', `and ${formatCount(all.length - maxBindings)} more`),
	]

/**
 * Renders the delayed messages of an exchange.
 * @param {string} vhost
 * @param {string} exchange
 * @param {AbortSignal} signal
 */
function delayedMessages(vhost, exchange, signal) {
	const path = apiPath`leveret/exchanges/${vhost}/${exchange}/delayed`
	const rows = h('tbody')
	const status = h('p.caption')
	const box = h('section.box.settings', status, h('table', rows))
	const release = async (/** @type {number} */ id) => {
		if (await runAction(() => request('POST', `${path}/${id}`), 'Released 1 message.')) reload()
	}
	const confirmDelete = (/** @type {number} */ id) =>
		question({
			title: 'Delete this message?',
			danger: true,
			confirm: 'Delete 1 message',
			body: h('p', 'The message will be deleted without being routed.'),
			async onSubmit() {
				await request('DELETE', `${path}/${id}`)
				notify('Deleted 1 message.')
				reload()
			},
		})
	async function reload() {
		const { items, total } = await get(`${path}?limit=100`, { signal })
		setChildren(
			status,
			!total
				? 'No delayed messages.'
				: total > items.length
					? `Showing the next ${formatCount(items.length)} of ${formatCount(total)} messages.`
					: '',
		)
		setChildren(
			rows,
			items.map((/** @type {{id: number, due_at: number, routing_key?: string}} */ m) =>
				h(
					'tr',
					h('td.due', { title: formatDateTime(m.due_at) }, `due in ${formatDuration(m.due_at - Date.now())}`),
					h('td.code', m.routing_key ?? `message ${m.id}`),
					h(
						'td.num',
						h('button.small', { onclick: () => release(m.id) }, 'Release now'),
						' ',
						h('button.small.danger', { onclick: () => confirmDelete(m.id) }, 'Delete'),
					),
				),
			),
		)
	}
	const tryReload = () =>
		reload().catch(err => {
			if (!signal.aborted) setChildren(status, err.message)
		})
	tryReload()
	poll(signal, tryReload)
	return box
}

/**
 * Renders the due messages of an exchange that no queue has accepted.
 * @param {string} vhost
 * @param {string} exchange
 * @param {AbortSignal} signal
 */
function parkedMessages(vhost, exchange, signal) {
	const path = apiPath`leveret/exchanges/${vhost}/${exchange}/parked`
	const box = h('section.box.settings')
	const confirmPurge = (/** @type {number} */ total) =>
		question({
			title: 'Delete the parked messages?',
			danger: true,
			confirm: `Delete ${pluralize(total, 'message')}`,
			body: h('p', 'The messages will be deleted without being routed.'),
			async onSubmit() {
				await requestSeen(total, 'DELETE', path)
				notify('Deleted the parked messages.')
				reload()
			},
		})
	let shown = ''
	async function reload() {
		const { items, total } = await get(`${path}?limit=100`, { signal })
		if (shown === (shown = JSON.stringify([items, total]))) return // rendering again would move the focus
		setChildren(
			box,
			h(
				'p.caption',
				total ? `${pluralize(total, 'parked message')} will be routed once a queue accepts them. ` : 'No parked messages.',
				total > 0 &&
					hasPermission('write', vhost, exchange) &&
					h('button.small.danger', { onclick: () => confirmPurge(total) }, 'Delete all…'),
			),
			total > 0 &&
				staticTable(
					['Due', 'Routing key', 'Reason'],
					items.map((/** @type {{due_at: number, routing_key: string, reason: string}} */ m) => [
						formatDateTime(m.due_at),
						h('span.code', m.routing_key),
						parkedReasons[m.reason] ?? m.reason,
					]),
				),
		)
	}
	const tryReload = () =>
		reload().catch(err => {
			shown = ''
			if (!signal.aborted) setChildren(box, h('p.caption', err.message))
		})
	tryReload()
	poll(signal, tryReload)
	return box
}

/**
 * A deduplication exchange also counts the messages that wait for a full queue, but cannot list them.
 * @param {{type: string, policy?: string, messages_delayed?: number}} x
 */
function hasDelayTab(x) {
	return x.messages_delayed !== undefined && (x.type !== 'x-message-deduplication' || Boolean(x.policy))
}
