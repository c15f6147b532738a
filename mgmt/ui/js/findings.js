// The overview's list of findings: one row for each problem, with a suggested action.
import { apiPath, request } from './api.js'
import { h, setChildren, setText, statusBadge, syncChildren } from './dom.js'
import { formatDateTime, formatDuration, pluralize } from './format.js'
import { link } from './location.js'
import { menu } from './menu.js'
import { runAction } from './notifications.js'
import { queueLabel } from './queue-name.js'
import { session } from './session.js'

/** @typedef {import('./live.js').Finding} Finding */

/**
 * Returns the exchange that a finding is about, or "". The default exchange is called amq.default.
 * @param {Finding} f
 */
const exchangeOf = f => f.exchange || (f.code === 'unroutable' ? 'amq.default' : '')

/**
 * Turns a text of the node into a sentence.
 * @param {string} text
 */
export const sentence = text => text.charAt(0).toUpperCase() + text.slice(1) + '.'

/** @param {Finding} f */
const isAboutCluster = f => f.code.startsWith('zone_') || ['too_few_zones', 'upgrade_pending'].includes(f.code)

/**
 * Returns the node that a finding is about, or "" if the node is standalone or the finding is not about exactly one
 * node.
 * @param {Finding} f
 */
const nodeOf = f =>
	session.nodes < 2 || f.queue || exchangeOf(f) || f.code === 'guest' || isAboutCluster(f)
		? ''
		: f.code !== 'nodes_away'
			? (f.node ?? '')
			: f.evidence.nodes.length === 1
				? f.evidence.nodes[0]
				: ''

/** The filter of the queue list that shows the queues of a grouped finding. */
const listFilters = /** @type {Record<string, string>} */ ({
	no_consumers: 'unconsumed',
	dead_letters: 'dead',
	paused: 'paused',
	timed_pause: 'paused',
	under_replicated: 'degraded',
	no_quorum: 'down',
})

const maxRows = 12
const storageKey = 'leveret.hidden'

/**
 * Identifies a finding. The key includes the severity, so that a hidden finding reappears when it gets worse. A grouped
 * finding omits its queue, because the longest queue of the group keeps changing.
 */
const findingKey = (/** @type {Finding} */ f) =>
	[
		f.code,
		f.severity,
		...(f.queues > 1 ? ['many'] : [f.vhost, f.queue || exchangeOf(f) || nodeOf(f), f.queue ? '' : (f.key ?? f.text)]),
	].join('\n')
const hiddenKeys = new Set(/** @type {string[]} */ (JSON.parse(localStorage.getItem(storageKey) ?? '[]')))

/** The label of the button and the end of its URL, for the findings that do not just open their queue. */
const queueActions = /** @type {Record<string, [string, string]>} */ ({
	slow_consumer: ['View consumer', '/unacked'],
	consumer_socket_stalled: ['Close connection…', '/unacked?close=1'],
	dead_letters: ['Redrive', '?redrive=1'],
	no_consumers: ['View messages', ''],
	overflow_rejecting: ['View messages', ''],
	overflow_dropping: ['View messages', ''],
	requeue_loop: ['View messages', ''],
	prefetch_full: ['View consumers', ''],
	no_link_credit: ['View consumers', ''],
	sac_active_full: ['View consumers', ''],
	rejects_all: ['View consumers', ''],
	no_ack_consumer: ['View consumers', ''],
})

/**
 * Returns the label and the URL of a finding's button. By default it opens the finding's queue, exchange or node.
 * @param {Finding} f
 * @returns {[string, string]}
 */
function actionOf(f) {
	const { code, vhost, evidence: e } = f
	const exchange = exchangeOf(f)
	if (['missing_protection', 'federation_policy', 'spring_user_queues'].includes(code))
		return ['View policies', link('policies')]
	if (isAboutCluster(f) || code.startsWith('kafka_')) return ['View nodes', link('nodes')]
	if (code.startsWith('schedule_')) return ['View schedules', link('tasks', 'schedules') + '?sort=state']
	if (code.startsWith('link_') && vhost && e.upstream)
		return ['View links', link('federation-upstreams', vhost, e.upstream)]
	if (code.startsWith('link_') && vhost && !(e.links > 1)) return ['View links', link('dynamic-shovels', vhost, e.name)]
	if (/^links?_/.test(code)) return ['View links', link('shovels')]
	if (code === 'cancellation_missed') return ['View queue', link('queues', vhost, e.queue)]
	if (code.endsWith('_transaction')) return ['View transactions', link('kafka', 'transactions')]
	if (code === 'idle_backlog') return ['View queues', link('queues')]
	if (code === 'parked_messages')
		return ['View messages', link(f.queue ? 'queues' : 'exchanges', vhost, f.queue || exchange) + '/parked']
	if (code === 'guest') return ['Change password', link('users', 'guest')]
	if (code === 'dead_letter_undeliverable' && e.exchange) return ['Bind queue', link('exchanges', vhost, e.exchange)]
	if (exchange)
		return [
			exchange === 'amq.default' ? 'View exchange' : code === 'unroutable' ? 'Bind queue' : 'View bindings',
			link('exchanges', vhost, exchange) + (e.routing_key ? '?key=' + encodeURIComponent(e.routing_key) : ''),
		]
	if (!f.queue)
		return [code === 'nodes_away' ? 'View nodes' : 'View node', nodeOf(f) ? link('nodes', nodeOf(f)) : link('nodes')]
	if (f.queues > 1)
		return ['View queues', `${link('queues')}?sort=ready&desc=1&show=` + (listFilters[code] ?? 'messages')]
	const [label, end] = queueActions[code] ?? ['View queue', '']
	return [label, link('queues', vhost, f.queue) + end]
}

export function findingList() {
	const rows = h('ul.findings.box')
	const footer = h('p.footnote')
	/** @type {import('./live.js').LiveUpdate | null} */
	let latest = null

	/** @param {Finding} f */
	function createRow(f) {
		const title = f.title ?? f.code
		const [actionLabel, actionUrl] = actionOf(f)
		const node = nodeOf(f)
		const linkName = f.code.startsWith('link_') && (f.evidence.upstream || f.evidence.name)
		const name = f.queues > 1 ? 'queues' : linkName || queueLabel(f.queue) || exchangeOf(f) || node
		const actionButton =
			f.code === 'paused' && f.queues < 2
				? h(
						'button.small',
						{
							onclick: () =>
								runAction(
									() => request('PUT', apiPath`leveret/queues/${f.vhost}/${f.queue}/resume`),
									`Resumed ${f.queue}.`,
									() => request('PUT', apiPath`leveret/queues/${f.vhost}/${f.queue}/pause`),
								),
						},
						'Resume',
					)
				: h('a.button.small', { href: actionUrl }, actionLabel)
		const moreMenu = menu({ label: '⋯', name: `Actions for ${title}, ${name}`, plain: true }, () => [
			f.evidence.connection && {
				text: 'View connection',
				onSelect: () => {
					location.hash = link('connections', f.evidence.connection)
				},
			},
			{
				text: 'Hide until it changes',
				onSelect: () => {
					hide(f)
				},
			},
		])
		return h(
			'li',
			statusBadge(f.severity, title),
			name
				? h(
						'a.name',
						{
							href:
								f.queues > 1 || linkName
									? actionUrl
									: f.queue
										? link('queues', f.vhost, f.queue)
										: node
											? link('nodes', node)
											: link('exchanges', f.vhost, exchangeOf(f)),
							title: name,
						},
						name,
					)
				: h('span'),
			h('p'),
			h('time'),
			h('span.actions', actionButton, moreMenu.element),
		)
	}

	/** @param {Finding} f */
	function hide(f) {
		hiddenKeys.add(findingKey(f))
		localStorage.setItem(storageKey, JSON.stringify([...hiddenKeys].slice(-200)))
		render()
	}

	function render() {
		const all = latest?.findings ?? []
		const shown = all.filter(f => !hiddenKeys.has(findingKey(f))).slice(0, maxRows)
		const hiddenCount = all.filter(f => hiddenKeys.has(findingKey(f))).length
		syncChildren(rows, shown, findingKey, createRow, (li, f) => {
			const description = sentence(f.summary ?? f.text)
			if (f.queues > 1) setText(li.children[1], pluralize(f.queues, 'queue'))
			setText(li.children[2], (f.queues > 1 ? `Longest queue: ${queueLabel(f.queue)}. ` : '') + description)
			setText(
				li.children[3],
				f.since && Date.now() - f.since > 60_000 ? formatDuration(Date.now() - f.since) : '',
			)
			li.children[3].title = f.since ? `since ${formatDateTime(f.since)}` : ''
		})
		rows.hidden = !shown.length
		const omittedCount = Math.max(
			0,
			(latest?.problems ?? 0) - (latest?.findings ?? []).filter(f => f.severity !== 'note').length,
		)
		const key = `${omittedCount}/${hiddenCount}/${all.length > 0}/${!!latest?.sums.queues}`
		if (footer.dataset.key === key) return
		footer.dataset.key = key
		setChildren(
			footer,
			!all.length &&
				!!latest?.sums.queues &&
				'Checked for resource alarms, down nodes, full queues, queues without consumers, slow consumers, ' +
					'backlogs, dead letters and unroutable messages.',
			omittedCount > 0 && h('a', { href: link('queues') + '?sort=severity&desc=1' }, `and ${omittedCount} more`),
			omittedCount > 0 && hiddenCount > 0 && ' · ',
			hiddenCount > 0 &&
				h(
					'button.plain.small',
					{
						onclick: () => {
							hiddenKeys.clear()
							localStorage.removeItem(storageKey)
							render()
						},
					},
					`Show ${hiddenCount} hidden`,
				),
		)
	}

	return {
		element: h('div', rows, footer),
		/** @param {import('./live.js').LiveUpdate} w */
		show(w) {
			latest = w
			render()
		},
	}
}
