// Global search for queues, topics, groups, exchanges, schedules, links, users and connections by part of a name.
import { get } from './api.js'
import { h, setChildren, svg } from './dom.js'
import { clientId } from './format.js'
import { link, scope } from './location.js'
import { isAdmin, isMonitor, isPolicymaker } from './session.js'

/** @typedef {{kind: string, name: string, vhost?: string, href: string}} SearchResult */

/**
 * A searchable resource. toResult converts an item of the API's list. The path of a global one takes no virtual host.
 * @typedef {{
 *   kind: string,
 *   path: string,
 *   columns: string,
 *   toResult: (item: any) => Omit<SearchResult, 'kind'> & {kind?: string},
 *   isGlobal?: boolean,
 *   query?: string,
 *   isAllowed?: () => boolean,
 * }} SearchTarget
 */

/**
 * Describes a resource whose page is at the given address, followed by its virtual host and name.
 * @param {string} kind
 * @param {string} path
 * @param {...string} page
 * @returns {SearchTarget}
 */
const namedTarget = (kind, path, ...page) => ({
	kind,
	path,
	columns: 'name,vhost',
	toResult: ({ name, vhost }) => ({ name, vhost, href: link(...page, vhost, name) }),
})

/** @type {SearchTarget[]} */
const searchTargets = [
	namedTarget('Topic', 'stream/super-streams', 'stream', 'super-streams'),
	{
		kind: 'Queue',
		path: 'queues',
		columns: 'name,vhost,type',
		toResult: q => ({ ...q, kind: q.type === 'stream' ? 'Stream' : 'Queue', href: link('queues', q.vhost, q.name) }),
	},
	namedTarget('Kafka group', 'leveret/kafka/groups', 'kafka', 'groups'),
	{
		kind: 'Schedule',
		path: 'parameters/schedule',
		columns: 'name,vhost',
		toResult: s => ({ ...s, href: `${link('tasks', 'schedules')}?name=${encodeURIComponent(s.name)}` }),
		isAllowed: isPolicymaker,
	},
	{ ...namedTarget('Shovel', 'parameters/shovel', 'dynamic-shovels'), isAllowed: isPolicymaker },
	{ ...namedTarget('Upstream', 'parameters/federation-upstream', 'federation-upstreams'), isAllowed: isPolicymaker },
	// The status lists serve monitoring users, who cannot read parameters, and include static shovels.
	{
		kind: 'Shovel',
		path: 'shovels',
		query: '&if_enabled=true',
		columns: 'name,vhost,type',
		toResult: s => ({ ...s, href: s.vhost ? link('dynamic-shovels', s.vhost, s.name) : link('shovels', s.name) }),
		isAllowed: () => isAdmin() || (isMonitor() && !isPolicymaker()),
	},
	{
		kind: 'Upstream',
		path: 'federation-links',
		query: '&if_enabled=true',
		columns: 'upstream,vhost',
		toResult: l => ({ name: l.upstream, vhost: l.vhost, href: link('federation-upstreams', l.vhost, l.upstream) }),
		isAllowed: () => isMonitor() && !isPolicymaker(),
	},
	{
		kind: 'Exchange',
		path: 'exchanges',
		columns: 'name,vhost',
		toResult: (/** @type {any} */ x) => ({
			name: x.name || '(default)',
			vhost: x.vhost,
			href: link('exchanges', x.vhost, x.name || 'amq.default'),
		}),
	},
	{
		kind: 'User',
		path: 'users',
		isGlobal: true,
		isAllowed: isAdmin,
		columns: 'name',
		toResult: (/** @type {any} */ u) => ({ name: u.name, href: link('users', u.name) }),
	},
	{
		kind: 'Connection',
		path: 'connections',
		isGlobal: true,
		columns: 'name,user_provided_name,container_id,client_properties.client_id,protocol,vhost',
		toResult: (/** @type {any} */ c) => ({
			name: c.user_provided_name ?? clientId(c) ?? (c.container_id || c.name),
			vhost: c.vhost,
			href: link('connections', c.name),
		}),
	},
]

/**
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<SearchResult[]>}
 */
async function findByName(name, signal) {
	const params = new URLSearchParams({ page: '1', page_size: '10', name })
	const lists = await Promise.all(
		searchTargets
			.filter(k => k.isAllowed?.() ?? true)
			.map(async k => {
				const vhostPath = scope.vhost && !k.isGlobal ? '/' + encodeURIComponent(scope.vhost) : ''
				const path = `${k.path}${vhostPath}?${params}&columns=${k.columns}${k.query ?? ''}`
				const response = await get(path, { signal }).catch(err => {
					if (signal.aborted) throw err
				})
				/** @type {any[]} */
				const items = response?.items ?? response ?? []
				return items
					.map(item => ({ kind: k.kind, ...k.toResult(item) }))
					// The node filters only the lists that it paginates.
					.filter(r => response.items || r.name.toLowerCase().includes(name.toLowerCase()))
			}),
	)
	// Interleave the kinds, so that many queues do not crowd out a single exchange.
	const results = /** @type {Map<string, SearchResult>} */ (new Map()) // by address, because two lists may have a link
	for (let i = 0; results.size < 10 && lists.some(l => l[i]); i++)
		for (const r of lists.flatMap(l => l[i] ?? [])) results.set(r.href, r)
	// Enter opens the first result, which should be a topic and not its exchange.
	const order = (/** @type {SearchResult} */ r) => (r.kind === 'Topic' ? '' : r.kind)
	return [...results.values()].slice(0, 10).sort((a, b) => order(a).localeCompare(order(b)))
}

/** Creates the search box of the navigation bar. */
export function searchBox() {
	let controller = new AbortController()
	let selected = -1
	const list = h('ul', { id: 'hits', role: 'listbox', 'aria-label': 'Search results', hidden: true })
	const field = h('input', {
		id: 'search',
		type: 'search',
		placeholder: 'Search',
		role: 'combobox',
		'aria-label': 'Search',
		'aria-expanded': 'false',
		'aria-controls': 'hits',
		autocomplete: 'off',
		spellcheck: 'false',
	})
	const close = () => {
		controller.abort()
		list.hidden = true
		field.setAttribute('aria-expanded', 'false')
	}
	const select = (/** @type {number} */ i) => {
		const all = [...list.querySelectorAll('[role=option]')]
		selected = all.length ? (i + all.length) % all.length : -1
		all.forEach((e, at) => e.setAttribute('aria-selected', String(at === selected)))
		field.setAttribute('aria-activedescendant', selected < 0 ? '' : all[selected].id)
		all[selected]?.scrollIntoView({ block: 'nearest' })
	}
	field.addEventListener('input', async () => {
		controller.abort()
		const { signal } = (controller = new AbortController())
		if (!field.value.trim()) return close()
		try {
			await new Promise(done => setTimeout(done, 120))
			if (signal.aborted) return
			const results = await findByName(field.value.trim(), signal)
			setChildren(
				list,
				results.map((result, i) =>
					h(
						'li',
						{ role: 'none' },
						h(
							'a',
							{ id: `hit-${i}`, role: 'option', href: result.href, tabindex: -1, title: result.name },
							h('small', result.kind),
							h('span', result.name),
							result.vhost && h('small', result.vhost),
						),
					),
				),
				!results.length && h('li.none', 'No matching names.'),
			)
			list.hidden = false
			field.setAttribute('aria-expanded', 'true')
			select(0)
		} catch (err) {
			if (!signal.aborted) throw err
		}
	})
	field.addEventListener('keydown', e => {
		if (e.key === 'ArrowDown' || e.key === 'ArrowUp') select(selected + (e.key === 'ArrowDown' ? 1 : -1))
		else if (e.key === 'Enter') list.querySelectorAll('a')[selected]?.click()
		else if (e.key === 'Escape') {
			field.value = ''
			close()
			field.blur()
		} else return
		e.preventDefault()
	})
	// Keep the focus in the field, or blur would close the list before the click.
	list.addEventListener('mousedown', e => e.preventDefault())
	list.addEventListener('click', e => {
		if (/** @type {Element} */ (e.target).closest('a')) {
			field.value = ''
			close()
			field.blur()
		}
	})
	field.addEventListener('blur', close)
	return h(
		'div.search',
		{ role: 'search' },
		svg(
			'svg',
			{ viewBox: '0 0 16 16', width: 14, height: 14, 'aria-hidden': 'true' },
			svg('path', {
				d: 'M7 2a5 5 0 1 0 0 10A5 5 0 0 0 7 2Zm4 9 3.5 3.5',
				fill: 'none',
				stroke: 'currentColor',
				'stroke-width': 1.5,
			}),
		),
		field,
		h('kbd', '/'),
		list,
	)
}
