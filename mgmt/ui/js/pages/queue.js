// The page of one queue: its flow diagram, messages, charts and settings.
import { apiPath, get, request } from '../api.js'
import { isDirect, isLink } from '../consumers.js'
import { showBindDialog, unbind } from '../dialogs/bind.js'
import { copyAsCurl, copyDisabledReason, copyLinkItem } from '../clipboard.js'
import { confirmCancelConsumer, confirmCloseConnection, confirmDeleteQueue, confirmPurge } from '../destructive.js'
import { isMovable, showMoveQueueDialog, trackQueueMove } from '../dialogs/move-queue.js'
import { h, setChildren, setText, statusBadge, updateBadge } from '../dom.js'
import { sentence } from '../findings.js'
import { flowDiagram } from '../flow.js'
import { formatCount, pluralize } from '../format.js'
import { trackRunningJobs } from '../jobs.js'
import { stringifyJson } from '../json.js'
import { live, onUpdate, poll, watch } from '../live.js'
import { link } from '../location.js'
import { menu } from '../menu.js'
import { messageBrowser } from './messages.js'
import { showMoveDialog } from '../dialogs/move-messages.js'
import { trackRunningShovelMoves } from '../links/move.js'
import { describeUse, loadUses, pageOfUse } from '../links/uses.js'
import { mqttSession } from '../queue-name.js'
import { downloadFile, runAction } from '../notifications.js'
import { showPublishDialog } from '../dialogs/publish.js'
import { describeReplicas, isDegraded } from '../replicas.js'
import { hasPermission, isAdmin, isPolicymaker, refreshSession, session } from '../session.js'
import { settingsTable } from '../settings.js'
import { downReason, isDown, queueStatus } from '../status.js'
import { streamArchive } from '../stream-archive.js'
import { streamCompaction } from '../stream-compaction.js'
import { createTabs } from '../tabs.js'
import { trafficCharts } from '../traffic.js'
import { messageFinder } from './queue-find.js'
import { groupTables } from './queue-groups.js'
import { timeCharts } from './queue-times.js'
import { workSummary } from './queue-work.js'
import { streamClients } from './stream-clients.js'

/** @typedef {import('../live.js').Row} Row */
/** @typedef {import('../live.js').Finding} Cause */

const maxLinks = 4

/** The work queue summary has the facts of these findings, so they get a banner only as the queue's status. */
const inWorkSummary = /^(in_flight_limit|rate_limit|scheduled|groups_blocked|group_full|cancellations_pending|history_(pending|dropped))$/

/**
 * Names the links of a queue. A paused or failing one is not among its consumers.
 * @param {import('../links/uses.js').Use[]} uses
 */
const describeLinks = uses => [
	...uses.slice(0, maxLinks).map(u => {
		const href = pageOfUse(u)
		const verb = u.role === 'source' ? 'Read by ' : 'Written to by '
		return h('span', verb, href ? h('a', { href }, describeUse(u)) : describeUse(u))
	}),
	uses.length > maxLinks && h('span', `and ${pluralize(uses.length - maxLinks, 'more link')}`),
]

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [vhost, name, tab], query, signal }) {
	let q = await get(apiPath`queues/${vhost}/${name}`, { signal })
	const isStream = q.type === 'stream'
	const [listName, listUrl] = isStream ? ['Streams', '#/streams'] : ['Queues', '#/queues']
	if (isStream) document.dispatchEvent(new CustomEvent('route', { detail: { tab: listName, query } }))
	let superStream = /** @type {string | undefined} */ (undefined)
	const deadLetterSources = /** @type {string[]} */ ([])
	const state = statusBadge('idle', '')
	const banners = h('div.banners')
	const mayConfigure = hasPermission('configure', vhost, name)
	const mayRead = hasPermission('read', vhost, name)
	const mayWrite = hasPermission('write', vhost, name)
	const path = apiPath`leveret/queues/${vhost}/${name}`

	const pauseButton = h(
		'button',
		{
			onclick: async () => {
				const setState = (/** @type {string} */ verb) => () => request('PUT', `${path}/${verb}`)
				const paused = q.state === 'paused'
				const end = q.paused_until
				const pauseAgain = () =>
					setState(end ? `pause/${Math.max(1, Math.ceil((end - Date.now()) / 1000))}` : 'pause')()
				if (
					await runAction(
						setState(paused ? 'resume' : 'pause'),
						paused ? `Resumed ${name}.` : `Paused ${name}.`,
						paused ? pauseAgain : setState('resume'),
					)
				)
					reload()
			},
		},
		'Pause',
	)
	const moveButton = h(
		'button',
		{ onclick: () => showMoveDialog(vhost, name, { isDeadLetter: isDeadLetterQueue(), from: deadLetterSources }) },
		'Move messages',
	)
	const publishButton = h(
		'button.primary',
		{ onclick: () => showPublishDialog(vhost, { routing_key: name }) },
		'Publish',
	)
	const declaration = () => ({ durable: q.durable, auto_delete: q.auto_delete, arguments: q.arguments })
	const moreMenu = menu({ label: '⋯', name: 'More actions', plain: true }, () => [
		mayWrite && { text: 'Bind to exchange…', onSelect: () => showBindDialog({ vhost, queue: name }, reload) },
		isMovable(q) && { text: 'Move to another node…', onSelect: () => showMoveQueueDialog(q, refresh) },
		copyLinkItem,
		{
			text: 'Copy as curl',
			onSelect: () => void copyAsCurl(apiPath`queues/${vhost}/${name}`, declaration()),
			disabled: copyDisabledReason,
		},
		{
			text: 'Export definition',
			onSelect: () =>
				runAction(async () => {
					const bindings = (await get(apiPath`queues/${vhost}/${name}/bindings`))
						.filter((/** @type {any} */ b) => b.source)
						.map((/** @type {any} */ { properties_key, ...b }) => b)
					downloadFile(
						`${name}.json`,
						stringifyJson({ queues: [{ name, vhost, ...declaration() }], bindings }, 2),
					)
				}),
		},
		mayRead &&
			!isStream && {
				text: 'Purge…',
				danger: true,
				onSelect: () =>
					confirmPurge(vhost, name, () =>
						showMoveDialog(vhost, name, { isDeadLetter: isDeadLetterQueue(), from: deadLetterSources }),
					),
			},
		mayConfigure && { text: 'Delete…', danger: true, onSelect: () => confirmDeleteQueue(vhost, name) },
	])
	/** Reloads the page's details after a background job, unless the user has left the page. */
	const refresh = () => signal.aborted || reload().catch(() => {})
	const isDeadLetterQueue = () => deadLetterSources.length > 0 || row?.code === 'dead_letters'
	const close = (/** @type {import('../flow.js').Consumer} */ c) =>
		confirmCloseConnection(
			vhost,
			c.channel_details.connection_name,
			c.client_name || c.consumer_tag,
			c.messages_unacknowledged
				? `The consumer has ${pluralize(c.messages_unacknowledged, 'unacknowledged message')} from ${name}.`
				: '',
		).then(reload)
	/** Returns the consumer with the oldest unacknowledged delivery. */
	const slowestConsumer = () =>
		(q.consumer_details ?? [])
			.filter((/** @type {any} */ k) => k.oldest_delivery_at)
			.sort((/** @type {any} */ a, /** @type {any} */ b) => a.oldest_delivery_at - b.oldest_delivery_at)[0]
	/**
	 * Returns the button that closes the connection of a slow or stalled consumer.
	 * @param {string} code
	 */
	const remedyButton = code => {
		if (code === 'parked_messages')
			return h('button.small', { onclick: () => showMoveDialog(vhost, name, { parked: true }) }, 'Redrive or delete…')
		if (code !== 'slow_consumer' && code !== 'consumer_socket_stalled') return null
		const c = slowestConsumer()
		if (c && isDirect(c)) return null
		return (
			c && h('button.small', { onclick: () => close(c) }, `Close connection ${c.client_name || c.consumer_tag}…`)
		)
	}
	const diagram = flowDiagram({
		vhost,
		name,
		mayBind: mayWrite,
		unbind: b => unbind(vhost, b, reload),
		close,
		cancel: c =>
			confirmCancelConsumer({
				vhost,
				queue: name,
				channel: c.channel_details.name,
				tag: c.consumer_tag,
				client: c.client_name || c.consumer_tag,
				unacked: c.messages_unacknowledged,
				others: q.consumers - 1,
				isLink: isLink(c),
			}).then(reload),
	})
	const mqtt = mqttSession(name)
	const features = [
		mqtt && `QoS ${mqtt.qos} session of MQTT client ${mqtt.clientId}`,
		q.type,
		q.durable ? 'durable' : 'transient',
		q.exclusive && 'exclusive',
		q.auto_delete && 'auto-delete',
	]
		.filter(Boolean)
		.join(' · ')
	const subtitle = h('p.lead', features)
	const nodes = h('p.lead.replicas')
	const summary = workSummary()
	summary.show(q)
	main.append(
		h(
			'header.title',
			h(
				'div',
				h(
					'p.crumbs',
					h('a', { href: listUrl }, listName),
					' in ',
					h('a', { href: `${listUrl}?vhost=${encodeURIComponent(vhost)}` }, vhost),
				),
				h('div.named', h('h1', { 'data-title': name }, name), state),
				subtitle,
				nodes,
			),
			h(
				'div.actions',
				mayWrite && publishButton,
				mayRead && !isStream && moveButton,
				mayConfigure && !isStream && pauseButton,
				moreMenu.element,
			),
		),
		banners,
		diagram.element,
		summary.element,
	)

	const times = timeCharts()
	times.show(q.time_histograms)
	const renderCharts = (/** @type {AbortSignal} */ s) =>
		h('div', trafficCharts(s, apiPath`queues/${vhost}/${name}`), !isStream && times.element)
	/** Returns the number of messages that wait for a delayed retry. */
	const retryCount = () => (q.messages_delayed ?? 0) - (q.messages_scheduled ?? 0)
	let hadRetries = false
	const tabs = createTabs(link('queues', vhost, name), tab, signal, [
		mayRead && {
			name: 'messages',
			label: 'Messages',
			render: s => messageBrowser(vhost, name, isStream ? 'stream' : 'ready', s),
		},
		isStream && { name: 'clients', label: 'Clients and offsets', render: s => streamClients(vhost, name, s) },
		isStream && {
			name: 'consumer-groups',
			label: 'Consumer groups',
			render: async s => (await import('../streams/groups.js')).streamGroups(vhost, name, s),
			isRelevant: () => !superStream, // the topic's page has them
		},
		q.archive && { name: 'archive', label: 'Archive', render: s => streamArchive(vhost, name, q, s) },
		q.compaction && { name: 'compaction', label: 'Compaction', render: s => streamCompaction(vhost, name, q, s) },
		mayRead &&
			!isStream && {
				name: 'unacked',
				label: 'Unacknowledged',
				render: s => messageBrowser(vhost, name, 'unacked', s),
			},
		mayRead && {
			name: 'delayed',
			label: 'Delayed',
			render: s => messageBrowser(vhost, name, 'delayed', s),
			// Once offered, the tab stays, because retries come and go.
			isRelevant: () => (hadRetries ||= retryCount() > 0),
		},
		mayRead && {
			name: 'scheduled',
			label: 'Scheduled',
			render: s => messageBrowser(vhost, name, 'scheduled', s),
			isRelevant: () => !!q.work?.schedule,
		},
		mayRead && {
			name: 'parked',
			label: 'Parked',
			render: s => messageBrowser(vhost, name, 'parked', s),
			isRelevant: () => q.messages_parked > 0,
		},
		mayRead && {
			name: 'groups',
			label: 'Groups',
			render: s => groupTables(vhost, name, s),
			isRelevant: () => !!q.work?.groups,
		},
		mayRead && {
			name: 'find',
			label: 'Find by ID',
			render: s => messageFinder(vhost, name, refresh, s),
			isRelevant: () => !!q.work?.ids,
		},
		{ name: 'charts', label: 'Charts', render: renderCharts },
		{ name: 'settings', label: 'Settings', render: () => settingsTable(q) },
	])
	main.append(tabs.element)

	let row = /** @type {Row | null} */ (null)
	let deleted = false
	let firstMissAt = 0
	let causes = /** @type {Cause[] | null} */ (null) // from the latest reload
	/** Reloads the details that are not in the live stream. */
	async function reload() {
		const [current, bindings, deadLetterRoutes, explanation, uses] = await Promise.all([
			get(apiPath`queues/${vhost}/${name}`, { signal }),
			get(apiPath`queues/${vhost}/${name}/bindings`, { signal }),
			get(apiPath`leveret/dead-letters/${vhost}`, { signal }).catch(() => []),
			mayRead ? get(`${path}/explain`, { signal }).catch(() => ({ causes: [] })) : { causes: [] },
			loadUses(vhost, signal),
		])
		q = current
		superStream = bindings.find((/** @type {any} */ b) => 'x-stream-partition-order' in b.arguments)?.source
		summary.show(q)
		times.show(q.time_histograms)
		tabs.update()
		if (!isDown(q)) {
			tabs.setCount('scheduled', q.messages_scheduled)
			tabs.setCount('parked', q.messages_parked)
			tabs.setCount('groups', q.work?.groups?.count)
			if (q.work?.schedule) tabs.setCount('delayed', retryCount())
		}
		if (q.moving_to && isAdmin()) trackQueueMove(vhost, name, q.moving_to, refresh)
		deadLetterSources.splice(
			0,
			9,
			...deadLetterRoutes
				.filter((/** @type {any} */ l) => l.targets.includes(name) && l.queue !== name)
				.map((/** @type {any} */ l) => l.queue),
		)
		const ownRoute = deadLetterRoutes.find((/** @type {any} */ l) => l.queue === name)
		const targets = ownRoute
			? await Promise.all(
					ownRoute.targets.slice(0, 5).map(async (/** @type {string} */ t) => ({
						name: t,
						ready:
							(
								await get(apiPath`queues/${vhost}/${t}` + '?columns=messages_ready', {
									signal,
								}).catch(() => ({}))
							).messages_ready ?? 0,
					})),
				)
			: []
		const rates = new Map(
			(q.deliveries ?? []).map((/** @type {any} */ d) => [
				d.channel_details?.name,
				d.stats?.deliver_get_details?.rate ?? 0,
			]),
		)
		const explicitBindings = bindings.filter((/** @type {any} */ b) => b.source)
		diagram.updateTopology({
			bindings: explicitBindings.length ? explicitBindings : bindings,
			from: deadLetterSources,
			onlyScheduled: !!q.work?.schedule && !retryCount(),
			deadLetter: ownRoute ? { exchange: ownRoute.exchange, targets } : null,
			consumersKnown: !isDown(q),
			consumers: (q.consumer_details ?? []).map((/** @type {any} */ c) => ({
				...c,
				rate: rates.get(c.channel_details.name),
			})),
		})
		setText(
			subtitle,
			[
				features,
				q.committed_offset >= q.first_offset &&
					`offsets ${formatCount(q.first_offset)} to ${formatCount(q.committed_offset)}`,
				q.stable_offset <= q.committed_offset && `stable offset ${formatCount(q.stable_offset)} (open transaction)`,
				q.messages_stored > q.messages_ready + q.messages_unacknowledged &&
					`${pluralize(q.messages_stored, 'message')} stored`,
				q.segments && pluralize(q.segments, 'segment'),
				q.policy && `policy ${q.policy}`,
				q.moving_to && `moving to ${q.moving_to}`,
				deadLetterSources.length && `dead-letter queue for ${deadLetterSources.join(', ')}`,
			]
				.filter(Boolean)
				.join(' · '),
		)
		setChildren(
			nodes,
			superStream &&
				h(
					'span',
					'Partition of the topic ',
					h('a', { href: link('stream', 'super-streams', vhost, superStream) }, superStream),
				),
			describeReplicas(q),
			describeLinks((uses ?? []).filter(u => u.queue === name)),
		)
		setChildren(pauseButton, q.state === 'paused' ? 'Resume' : 'Pause')
		renderBanners((causes = explanation.causes))
	}

	/** @param {Cause[]} found */
	function renderBanners(found) {
		const down = isDown(q) ? downReason(q) : ''
		// The queue's status can be missing from the causes, for example if the user may not read the queue.
		const listed = (live.last?.findings ?? []).filter(f => f.vhost === vhost && f.queue === name)
		const status = row?.code && ([...found, ...listed].find(f => f.code === row?.code) ?? row)
		/** @type {(Partial<Cause> & {code: string, severity: string})[]} */
		const all = down ? [] : [...new Set(status ? [status, ...found] : found)]
		const hasSlowConsumer = all.some(f => f.code === 'slow_consumer')
		const rank = (/** @type {{severity: string}} */ f) => ['bad', 'warn', 'note'].indexOf(f.severity)
		const shown = all
			.filter(
				f =>
					(f === status || !inWorkSummary.test(f.code)) &&
					!(f.code === 'no_consumers' && (isStream || isDeadLetterQueue())) &&
					!(f.code === 'prefetch_full' && hasSlowConsumer),
			)
			.sort((a, b) => rank(a) - rank(b))
		const describe = (/** @type {Partial<Cause>} */ f) =>
			[f.summary ?? f.text, f.fix].map(text => (text ? ' ' + sentence(text) : '')).join('')
		const key = down + shown.map(f => f.code + f.severity + describe(f)).join()
		if (banners.dataset.key === key) return
		banners.dataset.key = key
		setChildren(
			banners,
			down && h('p.banner', { 'data-state': 'bad' }, down),
			shown.map(f =>
				h(
					'p.banner',
					{ 'data-state': f.severity },
					h('span', f.title && h('b', f.title + '.'), describe(f)),
					remedyButton(f.code),
				),
			),
		)
	}

	/** The node reports a queue that the user may no longer see like a deleted one. */
	async function explainAbsence() {
		await refreshSession()
		const cause = session.vhosts.includes(vhost)
			? h('b', 'This queue was deleted.')
			: isAdmin()
				? h('b', 'This queue was deleted with its virtual host.')
				: [h('b', `You no longer have access to virtual host ${vhost}.`), ' The queue may still exist.']
		const next = h('a', { href: '#/queues' }, 'Go to queues')
		setChildren(banners, h('p.banner', { 'data-state': 'bad' }, cause, ' Showing its last known state. ', next))
	}

	/** @param {import('../live.js').LiveUpdate} w */
	function show(w) {
		if (w.queue === undefined) return
		if (w.queue === null) {
			if (!row && w.at === (firstMissAt ||= w.at)) return // the node's latest scan may predate this queue
			if (!deleted) explainAbsence()
			deleted = true
			return
		}
		// The queue was declared again, perhaps with other settings.
		if (deleted) return void dispatchEvent(new Event('hashchange'))
		const previousState = row && row.state + row.availability
		const previousCode = row?.code
		row = w.queue
		if (causes && row.code !== previousCode) renderBanners(causes)
		// For example, its node went down or came back.
		if (previousState && previousState !== row.state + row.availability) reload().catch(() => {})
		pauseButton.disabled = moveButton.disabled = isDown(row) // the banner explains why
		const [severity, label] = queueStatus(row)
		if ((severity === 'ok' || severity === 'idle') && isDegraded(q)) updateBadge(state, 'warn', 'Degraded')
		else updateBadge(state, severity, label)
		diagram.updateCounts(row)
		tabs.setCount('messages', row.ready)
		tabs.setCount('unacked', row.unacked)
		if (!q.work?.schedule) tabs.setCount('delayed', row.delayed) // otherwise it includes scheduled messages
		setChildren(moveButton, isDeadLetterQueue() ? 'Redrive' : 'Move messages')
		moveButton.classList.toggle('primary', isDeadLetterQueue())
		publishButton.classList.toggle('primary', !isDeadLetterQueue())
	}
	onUpdate(signal, show)
	watch({ queue: `${encodeURIComponent(vhost)}/${encodeURIComponent(name)}`, limit: 1 })
	await reload()
	if (signal.aborted) return // reload ignores some failed requests, so it can succeed after an abort
	if (!row)
		diagram.updateCounts({
			...q,
			severity: '',
			code: '',
			ready: q.messages_ready,
			unacked: q.messages_unacknowledged,
			delayed: q.messages_delayed ?? 0,
			in: 0,
			out: 0,
			ack: 0,
			growth: 0,
		})
	poll(signal, async () => deleted || reload())
	// Listing jobs requires the read permission.
	if (mayRead && !isStream) trackRunningJobs(vhost, name, signal).catch(() => {})
	if (isPolicymaker() && !isStream) trackRunningShovelMoves(vhost, name, signal).catch(() => {})
	if (query.has('redrive')) showMoveDialog(vhost, name, { isDeadLetter: true, from: deadLetterSources })
	if (query.has('close') && slowestConsumer() && !isDirect(slowestConsumer())) close(slowestConsumer())
}
