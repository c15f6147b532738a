// The overview's list of findings: one row for each problem, with a suggested action.
import { apiPath, request } from './api.js'
import { h, setChildren, setText, statusBadge, syncChildren } from './dom.js'
import { formatDateTime, formatDuration, pluralize } from './format.js'
import { link } from './location.js'
import { menu } from './menu.js'
import { runAction } from './notifications.js'
import { queueLabel } from './queue-name.js'
import { session } from './session.js'
import { findingTexts } from './status.js'

/** @typedef {import('./live.js').Finding} Finding */

/**
 * Returns the exchange that a finding is about, or "". The default exchange is called amq.default.
 * @param {Finding} f
 */
const exchangeOf = f => f.exchange || (f.code === 'unroutable' ? 'amq.default' : '')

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
		...(f.queues > 1
			? ['many']
			: [f.vhost, f.queue || exchangeOf(f) || nodeOf(f), f.evidence.alarm ?? f.evidence.port ?? f.evidence.store]),
		...(f.code.startsWith('link_') ? [f.evidence.upstream || f.evidence.name] : []),
		...(f.code === 'idle_backlog' ? [f.evidence.backlog] : []),
		...(f.code === 'federation_policy' ? [f.evidence.policy] : []),
		...(f.code === 'compaction_stuck' ? [f.evidence.replica] : []),
		...(f.code === 'spring_user_queues' ? [f.evidence.pattern] : []),
	].join('\n')
const hiddenKeys = new Set(/** @type {string[]} */ (JSON.parse(localStorage.getItem(storageKey) ?? '[]')))

/**
 * @param {Finding} f
 * @returns {string} the URL that the finding's button opens
 */
function actionUrl(f) {
	if (['missing_protection', 'federation_policy', 'spring_user_queues'].includes(f.code)) return link('policies')
	if (isAboutCluster(f)) return link('nodes')
	if (f.code.startsWith('schedule_')) return link('tasks', 'schedules') + '?sort=state'
	if (f.code === 'links_suspended') return link('shovels')
	if (f.code.startsWith('link_') && f.vhost && (f.evidence.upstream || !(f.evidence.links > 1)))
		return f.evidence.upstream
			? link('federation-upstreams', f.vhost, f.evidence.upstream)
			: link('dynamic-shovels', f.vhost, f.evidence.name)
	if (f.code.startsWith('link_')) return link('shovels')
	if (['kafka_listener', 'kafka_address'].includes(f.code)) return '#/nodes'
	if (/^(archive|compaction|awaiting)_/.test(f.code)) return nodeOf(f) ? link('nodes', nodeOf(f)) : '#/nodes'
	if (f.code === 'cancellation_missed') return link('queues', f.vhost, f.evidence.queue)
	if (['hanging_transaction', 'long_transaction'].includes(f.code)) return '#/kafka/transactions'
	if (f.code === 'idle_backlog') return link('queues')
	if (f.code === 'parked_messages')
		return link(f.queue ? 'queues' : 'exchanges', f.vhost, f.queue || exchangeOf(f)) + '/parked'
	if (f.code === 'guest') return link('users', 'guest')
	const nodeCodes = 'alarm disk_stalled state_limit certificate configuration_error nodes_away testing_mode'
	if (nodeCodes.split(' ').includes(f.code)) return nodeOf(f) ? link('nodes', nodeOf(f)) : '#/nodes'
	if (f.code === 'dead_letter_undeliverable' && f.evidence.exchange)
		return link('exchanges', f.vhost, f.evidence.exchange)
	if (!f.queue)
		return exchangeOf(f)
			? link('exchanges', f.vhost, exchangeOf(f)) +
					(f.evidence.routing_key ? '?key=' + encodeURIComponent(f.evidence.routing_key) : '')
			: '#/'
	if (f.queues > 1) return `${link('queues')}?sort=ready&desc=1&show=` + (listFilters[f.code] ?? 'messages')
	return (
		link('queues', f.vhost, f.queue) +
		({ slow_consumer: '/unacked', consumer_socket_stalled: '/unacked?close=1', dead_letters: '?redrive=1' }[
			f.code
		] ?? '')
	)
}

export function findingList() {
	const rows = h('ul.findings.box')
	const footer = h('p.footnote')
	/** @type {import('./live.js').LiveUpdate | null} */
	let latest = null

	/** @param {Finding} f */
	function createRow(f) {
		const wording = findingTexts[f.code] ?? { title: f.code, action: 'View' }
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
						wording.action,
					)
				: h(
						'a.button.small',
						{ href: actionUrl(f) },
						exchangeOf(f) === 'amq.default' ? 'View exchange' : wording.action,
					)
		const moreMenu = menu({ label: '⋯', name: `Actions for ${wording.title}, ${name}`, plain: true }, () => [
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
			statusBadge(f.severity, wording.title),
			name
				? h(
						'a.name',
						{
							href:
								f.queues > 1 || linkName
									? actionUrl(f)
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
			const description = findingTexts[f.code]?.describe(f.evidence) ?? f.text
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
