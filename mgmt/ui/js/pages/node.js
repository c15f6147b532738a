// The Nodes page: the cluster's nodes, and the resources and listeners of one node.
import { adminLayout, pageHeader, tableFrame } from '../admin.js'
import { apiPath, get } from '../api.js'
import { shellQuote } from '../clipboard.js'
import { h, setChildren, setText, statusBadge, syncChildren, updateBadge } from '../dom.js'
import { formatCount, formatDuration, formatSize } from '../format.js'
import { poll, watch } from '../live.js'
import { link } from '../location.js'
import { session } from '../session.js'
import { nodeStatus } from '../status.js'

/** Labels for the memory breakdown. */
const memoryLabels = /** @type {Record<string, string>} */ ({
	queue_procs: 'classic queues',
	quorum_queue_procs: 'quorum queues',
	stream_queue_procs: 'streams',
	quorum_ets: 'replicas and Raft entries',
	binary: 'message bodies',
	msg_index: 'message store cache',
	connection_other: 'connections',
	connection_channels: 'channels',
	connection_readers: 'publishes not yet stored',
	connection_writers: 'unread deliveries',
	plugins: 'shovels and federation',
	mgmt_db: 'statistics',
	metadata_store: 'definitions',
	deduplication_keys: 'deduplication keys',
	exchange_state: 'delayed messages and recent histories',
	archive_cache: 'archive cache',
	schedules: 'schedules',
	stream_producers: 'stream and Kafka producers',
	stream_offsets: 'stream offsets',
	kafka_transactional_ids: 'Kafka transactional IDs',
	kafka_aborts: 'aborted Kafka transactions',
	kafka_group_offsets: 'Kafka group offsets',
	kafka_group_members: 'Kafka group members',
	mqtt_retained: 'MQTT retained messages',
	mqtt_sessions: 'MQTT sessions',
	mqtt_subscriptions: 'MQTT subscriptions',
	mqtt_qos2_deduplication: 'MQTT QoS 2 deduplication',
	other_proc: 'other data and garbage',
	allocated_unused: 'allocated but unused',
	other_system: 'Go runtime overhead',
})

/**
 * Returns the keys and labels of the largest categories, largest first.
 * @param {Record<string, number>} memory
 */
const largestCategories = memory =>
	Object.entries(memoryLabels)
		.filter(([key]) => memory[key] > 0)
		.sort(([a], [b]) => memory[b] - memory[a])
		.slice(0, 8)

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [name = session.node], signal }) {
	const body = adminLayout(main, 'nodes')
	const resources = h('dl.properties')
	const memory = h('dl.properties')
	const title = pageHeader(name, ' ')
	const subtitle = /** @type {Element} */ (title.querySelector('.lead'))
	const rows = h('tbody')
	const nodes = tableFrame(['Node', 'State', 'Memory#', 'Disk free#', 'Uptime#'], rows)
	const ports = h('tbody')
	nodes.classList.add('node-table')
	const details = h(
		'div.node-details',
		h(
			'div.charts',
			h('section.box.settings', h('h2', 'Resources'), resources),
			h('section.box.settings', h('h2', 'Memory'), memory),
		),
		h('section.subsection', h('h2', 'Listeners'), tableFrame(['Protocol', 'Address', 'Port#'], ports)),
	)

	async function reload() {
		const columns = 'name,running,being_drained,mem_alarm,disk_free_alarm,mem_used,disk_free,uptime,zone'
		const all = /** @type {any[]} */ (await get(`nodes?columns=${columns}`, { signal }))
		const current = all.find(n => n.name === name)
		syncChildren(
			rows,
			all,
			n => n.name,
			n =>
				h(
					'tr',
					h(
						'td',
						h(
							'a',
							{ href: link('nodes', n.name), 'aria-current': n.name === name ? 'page' : null },
							n.name,
						),
						h('span'),
					),
					h('td', statusBadge('idle', '')),
					h('td.num'),
					h('td.num'),
					h('td.num'),
				),
			(tr, n) => {
				setText(tr.cells[0].lastChild, n.zone ? ` (zone ${n.zone})` : '')
				updateBadge(tr.cells[1].firstChild, ...nodeStatus(n))
				;(n.running
					? [formatSize(n.mem_used), formatSize(n.disk_free), formatDuration(n.uptime)]
					: ['', '', '']
				).forEach((label, i) => setText(tr.cells[i + 2], label))
			},
		)
		nodes.hidden = all.length < 2 && !!current
		details.hidden = !current?.running
		if (!current) setText(subtitle, 'This node is not a member of the cluster. It may have been removed.')
		else if (current.running) await renderDetails()
		else
			setText(
				subtitle,
				'This node is down or unreachable. Check its log, then start it or fix the network. If it is ' +
					`permanently lost, run "leveret ctl forget_cluster_node ${shellQuote(name)}"; this deletes the ` +
					'queues that exist only on that node.',
			)
	}
	async function renderDetails() {
		const [n, { listeners }] = await Promise.all([
			get(apiPath`nodes/${name}` + '?memory=true', { signal }),
			get('overview?columns=listeners', { signal }),
		])
		if (!n.running) return // the node has just stopped
		const version = Object.fromEntries(n.applications.map((/** @type {any} */ a) => [a.name, a.version]))
		const m = n.memory
		const tags = Object.entries(n.node_tags ?? {}).map(([tag, value]) => `${tag}: ${value}`)
		const alarm = (/** @type {boolean} */ on) => on && h('b.error', ' Publishers are blocked.')
		setText(
			subtitle,
			`Leveret ${version.leveret}, compatible with RabbitMQ ${version.rabbit}. Uptime: ` +
				`${formatDuration(n.uptime)}.` +
				(n.being_drained
					? ' In maintenance mode: the node accepts no clients, and other nodes lead its replicated ' +
						'queues. To end maintenance, run "leveret upgrade revive".'
					: ''),
		)
		setChildren(
			resources,
			[
				[
					'Memory',
					[
						n.mem_limit
							? `${formatSize(n.mem_used)} of ${formatSize(n.mem_limit)}`
							: formatSize(n.mem_used),
						alarm(n.mem_alarm),
					],
				],
				[
					'Disk',
					[
						`${formatSize(n.disk_free)} free; publishers are blocked below ` +
							`${formatSize(n.disk_free_limit)}`,
						alarm(n.disk_free_alarm),
					],
				],
				['File descriptors', `${formatCount(n.fd_used)} of ${formatCount(n.fd_total)}`],
				['Processors', n.processors],
				['Tags', tags.join(', ') || 'none'],
				['Data directory', n.db_dir || 'in memory only'],
				['Config files', n.config_files.join(', ') || 'none'],
				['Log files', n.log_files.join(', ') || 'none'],
				['Disk writes', `${formatSize(n.io_write_bytes)} in ${formatCount(n.io_sync_count)} syncs`],
				['OS process ID', n.os_pid],
			].map(([k, v]) => [h('dt', k), h('dd', v)]),
		)
		const total = m.total?.rss || 1
		setChildren(
			memory,
			largestCategories(m).map(([key, label]) => {
				const bar = h('i')
				bar.style.width = `${Math.min(100, (m[key] / total) * 100)}%`
				return [
					h('dt', formatSize(m[key])),
					h(
						'dd',
						h(
							'span.meter',
							{ role: 'meter', 'aria-label': label, 'aria-valuenow': m[key], 'aria-valuemax': total },
							bar,
						),
						label,
					),
				]
			}),
		)
		syncChildren(
			ports,
			listeners.filter((/** @type {any} */ l) => l.node === name),
			l => JSON.stringify([l.protocol, l.ip_address, l.port]),
			l => h('tr', h('td', l.protocol), h('td', l.ip_address), h('td.num', String(l.port))),
		)
	}
	body.append(title, nodes, details)
	watch({ limit: 1 })
	await reload()
	poll(signal, reload)
}
