// The page "Shovels and federation". Statuses need the monitoring tag and parameters the policymaker tag, so the page
// works with either alone.
import { adminLayout, pageHeader } from '../admin.js'
import { ApiError, apiPath, get, request } from '../api.js'
import {
	confirmDeleteShovel,
	confirmDeleteUpstream,
	showAddShovelDialog,
	showAddUpstreamDialog,
	showFederationPolicyDialog,
} from '../links/dialogs.js'
import { h, setAttr, setChildren, setText } from '../dom.js'
import { formatCount, formatList, formatRate, formatValue } from '../format.js'
import { linkTable, textsOf } from '../links/table.js'
import { describeBroker, loadStatuses, pluginAdvice, stateBadge } from '../links/common.js'
import { poll } from '../live.js'
import { link, scope } from '../location.js'
import { nameFilter } from '../name-filter.js'
import { runAction } from '../notifications.js'
import { isMonitor, isPolicymaker } from '../session.js'

/** @typedef {import('../links/common.js').Parameter} Parameter */
/** @typedef {import('../links/table.js').LinkRow} LinkRow */
/** @typedef {import('../dialogs/policy.js').Policy} Policy */
/** @typedef {Record<string, any>} Status a row of /api/shovels or /api/federation-links */

const statusHeaders = ['State', 'Source', 'Destination', 'Rate/s#', 'Forwarded#', 'Pending#']

/**
 * Returns the badge of a link. A static shovel stays listed after src-delete-after has ended it, which is no error.
 * @param {Status} s
 * @returns {[string, string]}
 */
const badgeOf = s =>
	s.link_state === 'stopped' && s.reason?.endsWith('(src-delete-after)')
		? ['idle', 'Finished']
		: stateBadge(s.link_state)

/** @returns {LinkRow['cells'][0]} */
const stateCell = (/** @type {Status} */ s) => [
	badgeOf(s),
	// The API names the responding node for a link that no node runs.
	s.link_state !== 'dormant' && s.link_state !== 'waiting' && s.node,
]

/** @returns {LinkRow['cells']} */
const countCells = (/** @type {Status} */ s) => [
	[formatRate(s.rate)],
	[formatCount(s.forwarded), s.unroutable > 0 && `${formatCount(s.unroutable)} unroutable`],
	[formatCount(s.pending), s.remaining_unacked >= 0 && `${formatCount(s.remaining_unacked)} remaining`],
]

/**
 * Returns the parts of a row that depend on the state of its link.
 * @param {Status} s
 * @param {() => string} restartPath
 * @param {string} description
 * @param {() => void} onChange
 */
function stateParts(s, restartPath, description, onChange) {
	const restart = (/** @type {string} */ message) => () =>
		runAction(() => request('DELETE', restartPath()), message).then(onChange)
	const isDormant = s.link_state === 'dormant'
	const started = s.upstream === undefined ? description : `all links of the upstream ${s.upstream}`
	return {
		note: s.reason,
		isError: badgeOf(s)[0] === 'bad',
		button: isDormant && isPolicymaker() && { text: 'Start', onClick: restart(`Started ${started}.`) },
		restartItem: !!s.link_state &&
			!isDormant && {
				text: 'Restart',
				onSelect: restart(`Restarted ${description}.`),
				disabled: s.link_state === 'waiting' ? 'No node can run the link now.' : undefined,
			},
	}
}

/**
 * @param {Status} s
 * @param {'src' | 'dest'} end
 * @returns {LinkRow['cells'][0]}
 */
function shovelEndCell(s, end) {
	const address = s[`${end}_address`]
	if (address !== undefined) return [`address ${formatValue(address)}`, describeBroker(s[`${end}_uri`])]
	const [queue, exchange, key] = ['queue', 'exchange', 'exchange_key'].map(field => s[`${end}_${field}`])
	const target =
		queue !== undefined
			? `queue ${formatValue(queue) || '(server-named)'}`
			: exchange !== undefined
				? `exchange ${formatValue(exchange) || '(default)'}`
				: end === 'dest' && s.dest_uri
					? 'original exchange'
					: '–'
	return [target + (key ? `, key ${formatValue(key)}` : ''), describeBroker(s[`${end}_uri`])]
}

/**
 * @param {Status} s
 * @param {() => void} onChange
 * @returns {LinkRow}
 */
function shovelRow(s, onChange) {
	const { vhost, name } = s
	const isStatic = s.type === 'static'
	const restartPath = () => apiPath`shovels/vhost/${vhost}/${name}/restart`
	const { restartItem, ...parts } = stateParts(s, restartPath, `the shovel ${name}`, onChange)
	return {
		...parts,
		key: JSON.stringify([vhost, name]) + s.node,
		name,
		cells: [
			[name, isStatic ? 'static' : `in ${vhost}`],
			stateCell(s),
			shovelEndCell(s, 'src'),
			shovelEndCell(s, 'dest'),
			...countCells(s),
		],
		actions: isStatic
			? []
			: [
					restartItem,
					isPolicymaker() && {
						text: 'Delete…',
						danger: true,
						onSelect: () => confirmDeleteShovel({ vhost, name }, s.src_exchange !== undefined, onChange),
					},
				],
	}
}

/**
 * Returns what a shovel's parameter says about its status, for when the node does not report one.
 * @param {Parameter} p
 * @returns {Status}
 */
const statusFromParameter = ({ vhost, name, value }) => ({
	...Object.fromEntries(
		Object.entries(value ?? {})
			.filter(([key]) => /^(src|dest)-/.test(key))
			.map(([key, v]) => [key.replaceAll('-', '_'), v]),
	),
	vhost,
	name,
})

/**
 * @param {Status} s
 * @param {Parameter | undefined} upstream
 * @param {() => void} onChange
 * @returns {LinkRow}
 */
function federationRow(s, upstream, onChange) {
	const name = s[s.type]
	const restartPath = () => apiPath`federation-links/vhost/${s.vhost}/${s.id}/${s.node}/restart`
	const description = `the link from ${s.upstream} to ${name}`
	const { restartItem, ...parts } = stateParts(s, restartPath, description, onChange)
	return {
		...parts,
		key: s.id + s.node,
		name: description,
		cells: [
			[s.upstream, `in ${s.vhost}`],
			stateCell(s),
			[`${s.type} ${s['upstream_' + s.type] ?? name}`, describeBroker(s.uri || undefined, s.vhost)],
			[{ text: `${s.type} ${name}`, href: link(s.type + 's', s.vhost, name) }],
			...countCells(s),
		],
		actions: [
			restartItem,
			!!upstream && {
				text: 'Delete upstream…',
				danger: true,
				onSelect: () => confirmDeleteUpstream(upstream, onChange),
			},
		],
	}
}

/**
 * Reports whether a policy federates from an upstream of its virtual host.
 * @param {Policy} policy
 * @param {string} upstream
 * @param {Parameter[]} sets
 */
function usesUpstream({ vhost, definition }, upstream, sets) {
	const [name, set, pattern] = ['', '-set', '-pattern'].map(suffix => definition['federation-upstream' + suffix])
	if (name !== undefined) return name === upstream
	if (set !== undefined) {
		const members = sets.find(p => p.vhost === vhost && p.name === set)?.value
		return set === 'all' || (Array.isArray(members) && members.some(m => m?.upstream === upstream))
	}
	try {
		return pattern !== undefined && new RegExp(pattern).test(upstream)
	} catch {
		return false // the browser cannot compile the pattern
	}
}

/**
 * @param {Parameter} p
 * @param {string[]} policies the names of the policies that use the upstream
 * @param {() => void} onChange
 * @returns {LinkRow}
 */
function upstreamRow(p, policies, onChange) {
	const addPolicy = () => showFederationPolicyDialog(p, onChange)
	const settings = Object.entries(p.value ?? {}).filter(([key]) => shownUpstreamKeys.includes(key))
	return {
		key: JSON.stringify([p.vhost, p.name]),
		name: `the upstream ${p.name}`,
		cells: [
			[p.name, `in ${p.vhost}`],
			[describeBroker(p.value?.uri, p.vhost)],
			[settings.map(([key, v]) => `${key}: ${formatValue(v)}`).join(', ') || 'defaults'],
			[formatList(policies) || 'none'],
		],
		button: !policies.length && { text: 'Add policy', onClick: addPolicy },
		actions: [
			{ text: 'Add policy…', onSelect: addPolicy },
			{ text: 'Delete…', danger: true, onSelect: () => confirmDeleteUpstream(p, onChange) },
		],
	}
}

/** The keys of an upstream that cannot hold a password. An imported upstream may have any others. */
const shownUpstreamKeys = (
	'exchange queue consumer-tag prefetch-count reconnect-delay ack-mode max-hops expires message-ttl queue-type ' +
	'trust-user-id resource-cleanup-mode'
).split(' ')

/**
 * Returns the test for a filter's text, or undefined if it is an invalid regular expression.
 * @param {{text: string, isRegex: boolean}} filter
 * @returns {((text: string) => boolean) | undefined}
 */
function matcher({ text, isRegex }) {
	if (!isRegex) return s => s.toLowerCase().includes(text.toLowerCase())
	try {
		const pattern = new RegExp(text, 'i')
		return s => pattern.test(s)
	} catch {
		return undefined
	}
}

/** @param {AbortSignal} signal */
async function loadAll(signal) {
	const ifPolicymaker = (/** @type {string} */ path) => (isPolicymaker() ? get(path, { signal }) : [])
	const [shovels, federation, parameters, policies] = await Promise.all([
		loadStatuses('shovels', signal),
		loadStatuses('federation-links', signal),
		/** @type {Promise<Parameter[]>} */ (ifPolicymaker('parameters')),
		/** @type {Promise<Policy[]>} */ (ifPolicymaker('policies')),
	])
	return { shovels, federation, parameters, policies }
}

/** @type {import('../location.js').Page} */
export default async function page(main, { query, signal }) {
	const container = adminLayout(main, 'shovels')
	let data = await loadAll(signal)
	const refresh = () => void reload()
	const addShovel = h('button.primary', { onclick: () => showAddShovelDialog(refresh) }, 'Add shovel')
	const addUpstream = h('button', { onclick: () => showAddUpstreamDialog(refresh) }, 'Add upstream')
	const shovels = linkTable('Shovels', ['Name', ...statusHeaders], isPolicymaker() && addShovel)
	const links = linkTable('Federation links', ['Upstream', ...statusHeaders])
	const upstreams = linkTable('Federation upstreams', ['Name', 'Broker', 'Settings', 'Policies'], addUpstream)
	const filter = nameFilter('Filter shovels and federation', 'Filter', query, render)
	const failure = h('p.error', { role: 'alert' })
	container.append(
		pageHeader(
			'Shovels and federation',
			'Shovels and federation links move messages between brokers or virtual hosts.',
			filter.element,
		),
		failure,
		shovels.element,
		links.element,
		isPolicymaker() ? upstreams.element : '',
	)

	/**
	 * Explains why a table has no statuses.
	 * @param {HTMLElement} banner
	 * @param {import('../links/common.js').Plugin} plugin
	 */
	function showBanner(banner, plugin) {
		const { statuses, isDisabled } = plugin === 'shovel' ? data.shovels : data.federation
		const noun = plugin === 'shovel' ? 'shovels' : 'federation links'
		if (!banner.hidden === !statuses) return // keep the selection of a user who is copying the command
		banner.hidden = !!statuses
		setAttr(banner, 'data-state', isDisabled ? 'warn' : null)
		setChildren(
			banner,
			isDisabled ? pluginAdvice(plugin) : `To see the state of ${noun}, you need the monitoring tag.`,
		)
	}

	function render() {
		const matches = matcher(filter.state)
		filter.setInvalid(!matches)
		const inScope = (/** @type {{vhost?: string}} */ o) => !scope.vhost || o.vhost === scope.vhost
		const parameters = (/** @type {string} */ component) =>
			data.parameters.filter(p => p.component === component && inScope(p))
		/** @type {(table: typeof shovels, rows: LinkRow[], emptyText: string) => void} */
		const show = (table, rows, emptyText) =>
			table.show(
				rows.filter(row => matches && textsOf(row).some(matches)),
				rows.length ? 'Nothing matches this filter.' : emptyText,
			)
		const allUpstreams = parameters('federation-upstream')
		const sets = parameters('federation-upstream-set')
		const upstreamOf = (/** @type {Status} */ s) =>
			allUpstreams.find(p => p.vhost === s.vhost && p.name === s.upstream)
		const policiesOf = (/** @type {Parameter} */ u) =>
			data.policies.filter(p => p.vhost === u.vhost && usesUpstream(p, u.name, sets)).map(p => p.name)
		const shovelStatuses = data.shovels.statuses?.filter(inScope) ?? parameters('shovel').map(statusFromParameter)
		show(
			shovels,
			shovelStatuses.map(s => shovelRow(s, refresh)),
			data.shovels.isDisabled ? '' : 'No shovels.',
		)
		show(
			links,
			(data.federation.statuses ?? []).filter(inScope).map(s => federationRow(s, upstreamOf(s), refresh)),
			data.federation.statuses ? 'No federation links. A link needs an upstream and a policy.' : '',
		)
		show(
			upstreams,
			allUpstreams.map(p => upstreamRow(p, policiesOf(p), refresh)),
			'No upstreams.',
		)
		showBanner(shovels.banner, 'shovel')
		showBanner(links.banner, 'federation')
		addShovel.disabled = !!data.shovels.isDisabled
		addUpstream.disabled = !!data.federation.isDisabled
	}

	let latestLoad = 0
	/** @param {boolean} [again] whether to load once more after a second, when a changed link has connected */
	async function reload(again = true) {
		const thisLoad = ++latestLoad
		try {
			const loaded = await loadAll(signal)
			if (thisLoad !== latestLoad) return
			data = loaded
			setText(failure, '')
			render()
		} catch (err) {
			if (signal.aborted) return
			if (!(err instanceof ApiError)) throw err
			setText(failure, `The lists are out of date. ${err.message}`)
		}
		if (again && isMonitor()) setTimeout(() => signal.aborted || reload(false), 1000)
	}
	render()
	poll(signal, () => reload(false))
}
