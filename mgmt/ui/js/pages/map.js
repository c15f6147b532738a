// The topology map: exchanges on the left, queues on the right, and bindings as lines between them.
import { defaultVhost } from '../dialogs/add-queue.js'
import { apiPath, get } from '../api.js'
import { h, setChildren, svg } from '../dom.js'
import { formatCount, formatRate, pluralize } from '../format.js'
import { watch } from '../live.js'
import { link, updateQuery } from '../location.js'

/** @typedef {{kind: 'exchange' | 'queue', name: string, detail: string, busy: boolean}} Vertex */
/**
 * @typedef {{source: string, destination: string, destination_type: 'exchange' | 'queue', routing_key: string}}
 *   Binding
 */

const maxVertices = 60
const rowHeight = 34

/** @type {import('../location.js').Page} */
export default async function page(main, { query, signal }) {
	const vhost = query.get('vhost') || defaultVhost()
	const subtitle = h('p.lead')
	const container = h('div.map')
	const filter = h('input', {
		type: 'search',
		placeholder: 'Filter by name',
		'aria-label': 'Filter by name',
		value: query.get('name') ?? '',
		list: 'map-names',
		spellcheck: 'false',
		oninput: () => {
			updateQuery({ name: filter.value })
			render()
		},
	})
	const names = h('datalist', { id: 'map-names' })
	main.append(
		h(
			'header.title',
			h('div', h('p.crumbs', h('a', { href: '#/exchanges' }, 'Exchanges')), h('h1', `Map of ${vhost}`), subtitle),
		),
		h('div.filters', filter, names),
		container,
	)
	const [exchanges, queues, bindings] = await Promise.all([
		get(apiPath`exchanges/${vhost}` + '?columns=name,type,message_stats.publish_in_details.rate', { signal }),
		get(apiPath`queues/${vhost}` + '?columns=name,messages_ready,message_stats.publish_details.rate', { signal }),
		get(apiPath`bindings/${vhost}`, { signal }),
	])
	const edges = /** @type {Binding[]} */ (bindings.filter((/** @type {Binding} */ b) => b.source))
	const vertices = /** @type {Map<string, Vertex>} */ (
		new Map([
			...exchanges.map((/** @type {any} */ x) => {
				const r = x.message_stats?.publish_in_details?.rate ?? 0
				return [
					'exchange ' + x.name,
					{
						kind: 'exchange',
						name: x.name,
						detail: r ? `${x.type}, ${formatRate(r)} /s` : x.type,
						busy: r > 0,
					},
				]
			}),
			...queues.map((/** @type {any} */ q) => [
				'queue ' + q.name,
				{
					kind: 'queue',
					name: q.name,
					detail: `${formatCount(q.messages_ready)} ready`,
					busy: (q.message_stats?.publish_details?.rate ?? 0) > 0,
				},
			]),
		])
	)
	const endpoints = (/** @type {Binding} */ b) => ['exchange ' + b.source, `${b.destination_type} ${b.destination}`]
	setChildren(
		names,
		[...new Set([...vertices.values()].map(t => t.name))].filter(Boolean).map(value => h('option', { value })),
	)

	/** Returns the vertices to draw: all that have a binding, or those that match the filter and their neighbors. */
	function visibleKeys() {
		const bound = new Set(edges.flatMap(endpoints))
		const filterText = filter.value.toLowerCase()
		if (!filterText) return bound
		const matching = new Set([...bound].filter(key => vertices.get(key)?.name.toLowerCase().includes(filterText)))
		const touching = edges.map(endpoints).filter(pair => pair.some(key => matching.has(key)))
		return new Set([...matching, ...touching.flat()])
	}

	function render() {
		const all = visibleKeys()
		const shown = [...all].filter(key => vertices.has(key)).slice(0, maxVertices)
		setChildren(
			subtitle,
			`${pluralize(edges.length, 'binding')} from ` +
				`${pluralize(new Set(edges.map(b => b.source)).size, 'exchange')} to ` +
				`${pluralize(new Set(edges.map(b => b.destination)).size, 'destination')}.`,
			all.size > maxVertices &&
				` Showing the first ${maxVertices} of ${formatCount(all.size)} exchanges and queues. Filter by ` +
					'name to see the others.',
		)
		if (!shown.length)
			return setChildren(
				container,
				h('p.box.empty', edges.length ? 'No matching names.' : 'No bindings in this virtual host.'),
			)
		const left = shown.filter(key => vertices.get(key)?.kind === 'exchange')
		const right = shown.filter(key => !left.includes(key))
		// Sort queues by the average position of their exchanges, to reduce line crossings.
		const averagePosition = (/** @type {string} */ key) => {
			const from = edges
				.filter(b => endpoints(b)[1] === key)
				.map(b => left.indexOf(endpoints(b)[0]))
				.filter(i => i >= 0)
			return from.reduce((a, b) => a + b, 0) / (from.length || 1)
		}
		right.sort((a, b) => averagePosition(a) - averagePosition(b))
		const height = Math.max(left.length, right.length) * rowHeight
		const y = (/** @type {string} */ key) => {
			const side = left.includes(key) ? left : right
			return ((side.indexOf(key) + 0.5) * height) / side.length
		}
		const lines = edges
			.filter(b => endpoints(b).every(key => shown.includes(key)))
			.map(b => {
				const [from, to] = endpoints(b)
				const toExchange = left.includes(to)
				const a = y(from)
				const z = y(to)
				const line = svg(
					'path',
					{
						d: toExchange ? `M0 ${a}C30 ${a} 30 ${z} 0 ${z}` : `M0 ${a}C50 ${a} 50 ${z} 100 ${z}`,
						class: vertices.get(from)?.busy && vertices.get(to)?.busy ? 'busy' : '',
						'vector-effect': 'non-scaling-stroke',
					},
					svg('title', `${b.source} → ${b.destination}: ${b.routing_key || '(no routing key)'}`),
				)
				line.dataset.ends = JSON.stringify(endpoints(b))
				return line
			})
		const column = (/** @type {string[]} */ keys) =>
			h(
				'ul',
				keys.map(key => {
					const t = /** @type {Vertex} */ (vertices.get(key))
					return h(
						'li',
						{
							onpointerenter: () => highlight(key),
							onpointerleave: () => highlight(''),
							onfocusin: () => highlight(key),
							onfocusout: () => highlight(''),
						},
						h('a.name', { href: link(t.kind + 's', vhost, t.name), title: t.name }, t.name),
						h('small', t.detail),
					)
				}),
			)
		const highlight = (/** @type {string} */ key) => {
			for (const l of lines) {
				const on = !!key && JSON.parse(l.dataset.ends ?? '[]').includes(key)
				l.classList.toggle('on', on)
				l.classList.toggle('off', !!key && !on)
			}
		}
		const graphic = svg(
			'svg',
			{
				viewBox: `0 0 100 ${height}`,
				height,
				preserveAspectRatio: 'none',
				role: 'img',
				'aria-label': 'Bindings',
			},
			lines,
		)
		setChildren(container, column(left), graphic, column(right))
		for (const ul of container.querySelectorAll('ul')) ul.style.height = `${height}px`
	}
	watch({ limit: 1 })
	render()
}
