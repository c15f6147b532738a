// The Overview page: a health summary, the findings, charts and the longest queues.
import { apiPath, get } from '../api.js'
import { h, setChildren, setText, statusBadge, syncChildren, updateBadge } from '../dom.js'
import { findingList } from '../findings.js'
import { formatCount, formatDuration, formatRate, formatSize, pluralize } from '../format.js'
import { live, onUpdate, poll, watch } from '../live.js'
import { link, scope } from '../location.js'
import { queueLabel } from '../queue-name.js'
import { isMonitor, session } from '../session.js'
import { describeBacklog, nodeStatus, queueStatus } from '../status.js'
import { trafficCharts } from '../traffic.js'

/** @type {import('../location.js').Page} */
export default function page(main, { signal }) {
	const headline = h('h1.headline', { 'data-title': '' }, 'Loading…')
	const subtitle = h('p')
	const breakdown = h('p.lead.replicas')
	const omitted = h('p.footnote')
	const list = findingList()
	const welcomeBox = h('div')
	const longestRows = h('tbody')
	const node = h('dl.properties')
	const nodeList = h('ul.nodes')
	const queues = h(
		'section.box.longest',
		h('header', h('h2', 'Longest queues'), h('a', { href: link('queues') + '?sort=ready&desc=1' }, 'All queues')),
		h(
			'table',
			h(
				'thead',
				h(
					'tr',
					h('th', 'Name'),
					h('th.wide-only', 'State'),
					h('th.num', 'Ready'),
					h('th.num.wide-only', 'In /s'),
					h('th.num.wide-only', 'Out /s'),
					h('th.wide-only', 'Backlog'),
				),
			),
			longestRows,
		),
		omitted,
	)
	const lower = h(
		'div.lower',
		queues,
		isMonitor() &&
			h('section.box.node', h('header', h('h2', session.nodes > 1 ? session.node : 'Node')), node, nodeList),
	)
	let startedAt = 0
	const header = h('div.lead', subtitle, breakdown)
	main.append(h('div.overview', h('div', headline, header, list.element, welcomeBox, trafficCharts(signal), lower)))

	const reload = async () => {
		if (!isMonitor()) return
		const [n, all] = await Promise.all([
			get(apiPath`nodes/${session.node}`, { signal, noRetry: true }),
			get('nodes?columns=name,running,being_drained,mem_alarm,disk_free_alarm', { signal, noRetry: true }),
		])
		startedAt = Date.now() - n.uptime
		renderNode(node, n)
		session.nodes = all.length // nodes may have joined or been removed
		syncChildren(
			nodeList,
			all.length > 1 ? all : [],
			n => n.name,
			n => h('li', h('a', { href: link('nodes', n.name) }, n.name), statusBadge('idle', '')),
			(li, n) => updateBadge(li.lastChild, ...nodeStatus(n)),
		)
	}
	reload().catch(() => {}) // the navigation bar reports an unreachable node
	poll(signal, reload)

	const show = () => {
		const w = live.last
		if (!w) return
		const s = w.sums
		setText(
			headline,
			live.unreachable
				? 'The node is unreachable'
				: w.problems
					? `${formatCount(w.problems)} ${w.problems === 1 ? 'problem needs' : 'problems need'} attention`
					: s.queues
						? 'No problems found'
						: 'Ready for the first queue',
		)
		setText(
			subtitle,
			`${session.node}` +
				(session.nodes > 1 ? `, one of ${session.nodes} nodes` : '') +
				(startedAt ? `, up for ${formatDuration(Date.now() - startedAt)}` : '') +
				`. ${pluralize(s.connections, 'connection')}, ${pluralize(s.queues, 'queue')}, ` +
				`${pluralize(s.consumers, 'consumer')}.`,
		)
		syncChildren(
			breakdown,
			breakdownOf(s),
			([, href]) => href,
			([label, href]) => h('span', `${label}: `, h('a', { href })),
			(e, [, , text]) => setText(e.lastChild, text),
		)
		const kept = w.counts.all - w.found
		omitted.hidden = !kept
		setText(omitted, `Streams and offline MQTT sessions (${formatCount(kept)}) are not listed.`)
		list.show(w)
		welcomeBox.hidden = s.queues > 0
		if (!s.queues && !welcomeBox.firstChild) renderWelcome(welcomeBox, signal)
		lower.hidden = !s.queues && !node.firstChild
		queues.hidden = !s.queues
		syncChildren(
			longestRows,
			w.rows.slice(0, 8),
			q => `${q.vhost}/${q.name}`,
			createRow,
			(tr, q) => {
				const [severity, label] = queueStatus(q)
				updateBadge(tr.cells[1].firstChild, severity, label)
				setText(tr.cells[2], formatCount(q.ready))
				setText(tr.cells[3], formatRate(q.in))
				setText(tr.cells[4], formatRate(q.out))
				setText(tr.cells[5], describeBacklog(q))
			},
		)
	}
	onUpdate(signal, show)
	document.addEventListener('live', show, { signal })
	watch({ vhost: scope.vhost, show: 'backlog', breakdown: 'true', sort: 'ready', desc: 1, limit: 8 })
	if (live.last) show()
}

/**
 * Returns the label, address and text for the connections by protocol and for the links, if there are any.
 * @param {Record<string, number>} s
 */
function breakdownOf(s) {
	const list = (/** @type {Record<string, number>} */ counts) =>
		Object.entries(counts)
			.flatMap(([label, n]) => (n ? `${formatCount(n)} ${label}` : []))
			.join(', ')
	const connections = {
		'AMQP 0-9-1': s.connections_amqp091,
		'AMQP 1.0': s.connections_amqp10,
		MQTT: s.connections_mqtt,
		STOMP: s.connections_stomp,
		stream: s.connections_stream,
		Kafka: s.connections_kafka,
	}
	const { links, links_running: running, links_paused: paused } = s
	return [
		['Connections', '#/connections', list(connections)],
		['Shovels and federation', '#/shovels', list({ running, paused, 'not forwarding': links - running - paused })],
	].filter(([, , text]) => text)
}

/** @param {import('../live.js').Row} q */
function createRow(q) {
	return h(
		'tr',
		h('td.name', h('a', { href: link('queues', q.vhost, q.name), title: q.name }, queueLabel(q.name))),
		h('td.wide-only', statusBadge('idle', '')),
		h('td.num'),
		h('td.num.wide-only'),
		h('td.num.wide-only'),
		h('td.wide-only'),
	)
}

/**
 * @param {Element} e
 * @param {any} n the node as returned by the API
 */
function renderNode(e, n) {
	const usageMeter = (/** @type {number} */ used, /** @type {number} */ max, /** @type {string} */ label) => {
		const fraction = Math.min(1, used / max)
		const bar = h('i')
		bar.style.width = `${fraction * 100}%`
		return h(
			'dd',
			h(
				'span.meter',
				{
					role: 'meter',
					'aria-valuenow': Math.round(fraction * 100),
					'aria-valuemin': 0,
					'aria-valuemax': 100,
					'aria-label': label,
					class: fraction > 0.9 ? 'meter full' : 'meter',
				},
				bar,
			),
			h('span', label),
		)
	}
	const ports = (n.contexts ?? []).map((/** @type {any} */ c) => `${c.port} (${c.protocol.replaceAll("'", '')})`)
	setChildren(
		e,
		h('dt', 'Memory'),
		n.mem_limit
			? usageMeter(n.mem_used, n.mem_limit, `${formatSize(n.mem_used)} of ${formatSize(n.mem_limit)}`)
			: h('dd', formatSize(n.mem_used)),
		n.disk_free_limit > 0 && [
			h('dt', 'Disk'),
			h('dd', `${formatSize(n.disk_free)} free; publishers are blocked below ${formatSize(n.disk_free_limit)}`),
		],
		h('dt', 'Open files'),
		usageMeter(n.fd_used, n.fd_total, `${formatCount(n.fd_used)} of ${formatCount(n.fd_total)}`),
		h('dt', 'Version'),
		h('dd', `Leveret ${session.version}`),
		h('dt', 'HTTP ports'),
		h('dd', ports.join(', ')),
	)
}

const addQueue = async () => (await import('../dialogs/add-queue.js')).showAddQueueDialog()

/**
 * Shows how to connect an application. It appears while there are no queues.
 * @param {Element} container
 * @param {AbortSignal} signal
 */
async function renderWelcome(container, signal) {
	const box = container.appendChild(h('section.box.welcome'))
	// Users who may not see the listeners get the default port.
	const { listeners = [] } = await get('overview?columns=listeners', { signal, noRetry: true }).catch(() => ({}))
	const port = listeners.find((/** @type {any} */ l) => l.protocol === 'amqp')?.port ?? 5672
	const url = `amqp://${encodeURIComponent(session.name)}:PASSWORD@${location.hostname}:${port}/`
	setChildren(
		box,
		h('h2', 'Connect an application'),
		h('p', 'Use any RabbitMQ client library with this URL:'),
		h('pre.code', url),
		h('p', 'In Python, for example:'),
		h(
			'pre.code',
			[
				'import pika',
				`connection = pika.BlockingConnection(pika.URLParameters("${url}"))`,
				'channel = connection.channel()',
				'channel.queue_declare("jobs", durable=True)',
				'channel.basic_publish("", "jobs", b"hello")',
				'connection.close()',
			].map(line => h('span', line)),
		),
		h('p', h('button', { onclick: addQueue }, 'Add queue')),
	)
}
