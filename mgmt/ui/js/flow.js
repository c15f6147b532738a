// The flow diagram of a queue: its bindings, its message counts and its consumers.
import { clientLink, isDirect, isLink, isSubscription } from './consumers.js'
import { h, setAttr, setText, svg, syncChildren } from './dom.js'
import { formatCount, formatProtocol, formatRate, pluralize } from './format.js'
import { link } from './location.js'
import { menu } from './menu.js'
import { describeBacklog, hasTrend } from './status.js'

/** @typedef {import('./live.js').Row} Row */
/** @typedef {import('./dialogs/bind.js').Binding} Binding */
/**
 * @typedef {{
 *   consumer_tag: string,
 *   channel_details: Record<string, any>,
 *   prefetch_count: number,
 *   link_credit?: number,
 *   ack_required: boolean,
 *   active: boolean,
 *   activity_status: string,
 *   client_name?: string,
 *   protocol?: string,
 *   messages_unacknowledged?: number,
 *   offset_lag?: number,
 *   rate?: number,
 * }} Consumer
 */
/**
 * from lists the queues that dead-letter to this queue; consumersKnown is false while the queue is down. onlyScheduled
 * means that all delayed messages wait for their due time, and none for a retry.
 * @typedef {{
 *   bindings: Binding[],
 *   consumers: Consumer[],
 *   consumersKnown: boolean,
 *   deadLetter: {exchange: string, targets: {name: string, ready: number}[]} | null,
 *   from: string[],
 *   onlyScheduled: boolean,
 * }} Topology
 */

const maxCollapsedItems = 6

/** @param {string} color */
function rateArrow(color) {
	const number = h('b', '0')
	const element = h(
		'div.arrow',
		h('p', number, h('small')),
		svg(
			'svg',
			{ class: color, viewBox: '0 0 100 12', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
			svg('line', { x1: 0, x2: 100, y1: 6, y2: 6, 'vector-effect': 'non-scaling-stroke' }),
		),
		h('i'),
	)
	return {
		element,
		/**
		 * @param {number} n
		 * @param {string} label
		 */
		show(n, label) {
			setText(number, formatRate(n))
			setText(/** @type {Element} */ (element.querySelector('small')), label)
			element.classList.toggle('idle', !n)
		},
	}
}

/**
 * Creates one side of the diagram: a short list that expands to a full list with a filter.
 * @template T
 * @param {string} title
 * @param {(item: T) => string} key
 * @param {(item: T) => HTMLElement} create
 * @param {(e: any, item: T) => void} update
 * @param {(item: T) => string} searchText returns the text that the filter searches
 */
function sideList(title, key, create, update, searchText) {
	let expanded = false
	const field = h('input', {
		type: 'search',
		placeholder: 'Filter',
		'aria-label': `Filter ${title.toLowerCase()}`,
		spellcheck: 'false',
		hidden: true,
		oninput: () => show(all, currentEmptyText),
	})
	const list = h('ul')
	const toggle = h('button.plain.small', {
		hidden: true,
		onclick: () => {
			expanded = !expanded
			show(all, currentEmptyText)
		},
	})
	const empty = h('p.muted')
	let all = /** @type {T[]} */ ([])
	let currentEmptyText = ''
	/**
	 * @param {T[]} items
	 * @param {string} emptyText shown if there are no items
	 */
	function show(items, emptyText) {
		all = items
		currentEmptyText = emptyText
		const filterText = expanded ? field.value.toLowerCase() : ''
		syncChildren(
			list,
			!expanded
				? items.slice(0, maxCollapsedItems)
				: filterText
					? items.filter(i => searchText(i).toLowerCase().includes(filterText))
					: items,
			key,
			create,
			update,
		)
		field.hidden = !expanded || items.length <= maxCollapsedItems
		list.classList.toggle('open', expanded)
		toggle.hidden = items.length <= maxCollapsedItems
		setText(toggle, expanded ? 'Show fewer' : `and ${formatCount(items.length - maxCollapsedItems)} more`)
		setText(empty, items.length ? '' : emptyText)
		empty.hidden = !!items.length
	}
	return { element: h('div.side', h('h2', title), field, list, toggle, empty), show }
}

/**
 * @param {{
 *   vhost: string,
 *   name: string,
 *   unbind: (b: Binding) => void,
 *   cancel: (c: Consumer) => void,
 *   close: (c: Consumer) => void,
 *   mayBind: boolean,
 * }} o
 */
export function flowDiagram(o) {
	const bindingList = sideList(
		'Bindings',
		(/** @type {Binding} */ b) => JSON.stringify([b.source, b.properties_key]),
		b =>
			h(
				'li',
				b.source
					? h('a.name', { href: link('exchanges', o.vhost, b.source), title: b.source }, b.source)
					: h('span', 'Default exchange binding'),
				h(
					'span.code.key',
					{ title: b.routing_key },
					!b.source
						? ''
						: b.routing_key ||
								(Object.keys(b.arguments).length
									? Object.entries(b.arguments)
											.map(([k, v]) => `${k}=${v}`)
											.join(' ')
									: ''),
				),
				o.mayBind &&
					!!b.source &&
					menu({ label: '⋯', name: `Actions for binding ${b.routing_key}`, plain: true }, () => [
						{ text: 'Unbind', onSelect: () => o.unbind(b) },
					]).element,
			),
		() => {},
		b => `${b.source}\n${b.routing_key}`,
	)
	const consumerList = sideList(
		'Consumers',
		(/** @type {Consumer} */ c) =>
			JSON.stringify([c.channel_details.connection_name, c.channel_details.number, c.consumer_tag]),
		c =>
			h(
				'li',
				h(
					'a.name',
					{
						href: clientLink(c),
						title: `${c.consumer_tag}, ${c.channel_details.name || c.channel_details.connection_name}`,
					},
					c.client_name || c.channel_details.connection_name,
				),
				h('span.meter', { role: 'meter' }, h('i')),
				h('span.usage'),
				!isDirect(c) &&
					menu({ label: '⋯', name: `Actions for ${c.client_name || c.consumer_tag}`, plain: true }, () => [
						!!c.channel_details.name && { text: 'Cancel consumer…', danger: true, onSelect: () => o.cancel(c) },
						{ text: 'Close connection…', danger: true, onSelect: () => o.close(c) },
					]).element,
			),
		(li, c) => {
			const unackedBox = c.messages_unacknowledged ?? 0
			const prefetch = c.prefetch_count
			const meter = li.querySelector('.meter')
			const label = !c.ack_required
				? 'auto-ack'
				: prefetch
					? `${formatCount(unackedBox)}/${formatCount(prefetch)} unacked`
					: `${formatCount(unackedBox)} unacked`
			meter.hidden = !prefetch || !c.ack_required
			setAttr(meter, 'aria-label', label)
			setAttr(meter, 'aria-valuenow', unackedBox)
			setAttr(meter, 'aria-valuemax', prefetch || 1)
			meter.classList.toggle('full', unackedBox >= prefetch)
			meter.firstChild.style.width = `${Math.min(100, (unackedBox / (prefetch || 1)) * 100)}%`
			const usage = [
				!isSubscription(c) && label,
				isLink(c) && `link credit ${formatCount(c.link_credit ?? 0)}`,
				c.active && c.offset_lag !== undefined && `lag ${formatCount(c.offset_lag)}`,
				c.rate !== undefined && `${formatRate(c.rate)}/s`,
				!c.active && 'standby',
				!isDirect(c) && c.protocol && formatProtocol(c.protocol),
			]
			setText(li.querySelector('.usage'), usage.filter(Boolean).join(' · '))
		},
		c => `${c.client_name}\n${c.consumer_tag}\n${c.channel_details.name}`,
	)
	const inArrow = rateArrow('in')
	const outArrow = rateArrow('out')
	const ready = h('b.in')
	const unacked = h('b.unacked')
	const delayed = h('b.delayed')
	const delayedLabel = h('small', 'delayed')
	const delayedBox = h('span', delayed, delayedLabel)
	const unackedBox = h('span', unacked, h('small', 'unacknowledged'))
	const backlog = h('p')
	const trend = h('p.muted')
	const deadLetterLine = h('p.dead-letters', { hidden: true })
	const element = h(
		'section.flow.box',
		bindingList.element,
		inArrow.element,
		h(
			'div.queue',
			h('div.counts', h('span', ready, h('small', 'ready')), unackedBox, delayedBox),
			backlog,
			trend,
			deadLetterLine,
		),
		outArrow.element,
		consumerList.element,
	)

	return {
		element,
		/** @param {Row} q */
		updateCounts(q) {
			setText(ready, formatCount(q.ready))
			setText(unacked, formatCount(q.unacked))
			setText(delayed, formatCount(q.delayed))
			ready.classList.toggle('zero', !q.ready)
			unacked.classList.toggle('zero', !q.unacked)
			delayedBox.hidden = !q.delayed
			unackedBox.hidden = q.type === 'stream'
			setText(backlog, describeBacklog(q))
			setText(
				trend,
				!hasTrend(q)
					? ''
					: q.growth > 0
						? `growing by ${formatRate(q.growth)}/s`
						: `shrinking by ${formatRate(-q.growth)}/s`,
			)
			inArrow.show(q.in, 'in /s')
			outArrow.show(q.out, 'out /s')
		},
		/** @param {Topology} a */
		updateTopology(a) {
			setText(delayedLabel, a.onlyScheduled ? 'scheduled' : 'delayed')
			bindingList.show(a.bindings, 'No bindings.')
			consumerList.show(
				a.consumers,
				!a.consumersKnown
					? 'Unknown while the queue is down.'
					: a.from.length
						? 'No consumers, which is normal for a dead-letter queue. Redrive moves the messages back ' +
							`to ${a.from.length === 1 ? a.from[0] : 'their source queues'}.`
						: 'No consumers.',
			)
			const key = JSON.stringify(a.deadLetter)
			deadLetterLine.hidden = !a.deadLetter
			if (!a.deadLetter || deadLetterLine.dataset.key === key) return
			deadLetterLine.dataset.key = key
			const [first, ...rest] = a.deadLetter.targets
			deadLetterLine.replaceChildren(
				'Dead letters → ',
				first
					? h(
							'a',
							{ href: link('queues', o.vhost, first.name) },
							`${first.name} (${formatCount(first.ready)})`,
						)
					: h(
							'a',
							{ href: link('exchanges', o.vhost, a.deadLetter.exchange) },
							`${a.deadLetter.exchange} (routes to no queue)`,
						),
				rest.length ? ` and ${pluralize(rest.length, 'more queue')}` : '',
			)
		},
	}
}
