// Turns the statuses of shovels and federation links into table rows.
import { apiPath, request } from '../api.js'
import { formatCount, formatRate, formatValue } from '../format.js'
import { link } from '../location.js'
import { runAction } from '../notifications.js'
import { isPolicymaker } from '../session.js'
import { setPaused } from './actions.js'
import { describeBroker, linkPage, stateBadge } from './common.js'
import { confirmDeleteShovel, confirmDeleteUpstream } from './dialogs.js'

/** @typedef {import('./common.js').Parameter} Parameter */
/** @typedef {import('./table.js').LinkRow} LinkRow */
/** @typedef {Record<string, any>} Status a row of /api/shovels or /api/federation-links */

export const statusHeaders = ['State', 'Source', 'Destination', 'Rate/s#', 'Forwarded#', 'Pending#']

/**
 * Returns the badge of a link. A static shovel stays listed after src-delete-after has ended it, which is no error.
 * @param {Status} s
 * @returns {[string, string]}
 */
export const badgeOf = s =>
	s.link_state === 'stopped' && s.reason?.endsWith('(src-delete-after)')
		? ['idle', 'Finished']
		: s.paused && s.link_state === 'starting'
			? ['note', 'Pausing']
			: s.held > 0
				? ['warn', 'Holding']
				: stateBadge(s.link_state)

/** @returns {LinkRow['cells'][0]} */
const stateCell = (/** @type {Status} */ s) => [
	badgeOf(s),
	// The API names the responding node for a link that no node runs.
	s.link_state !== 'waiting' && s.node,
]

/** @returns {LinkRow['cells']} */
const countCells = (/** @type {Status} */ s) => [
	[formatRate(s.rate)],
	[formatCount(s.forwarded), s.unroutable > 0 && `${formatCount(s.unroutable)} dropped`],
	[
		formatCount(s.pending),
		s.held > 0
			? `${formatCount(s.held)} without a route`
			: s.remaining_unacked >= 0 && `${formatCount(s.remaining_unacked)} remaining`,
	],
]

/**
 * Returns the parts of a row that depend on the state of its link.
 * @param {Status} s
 * @param {() => string} restartPath
 * @param {string} description
 * @param {() => void} onChange
 */
function stateParts(s, restartPath, description, onChange) {
	return {
		note: s.reason,
		isError: badgeOf(s)[0] === 'bad',
		restartItem: !!s.link_state &&
			!s.paused && {
				text: 'Restart',
				onSelect: () => runAction(() => request('DELETE', restartPath()), `Restarted ${description}.`).then(onChange),
				disabled: s.link_state === 'waiting' ? 'No node can run the link now.' : undefined,
			},
	}
}

/**
 * @param {Status} s
 * @param {'src' | 'dest'} end
 * @returns {LinkRow['cells'][0]}
 */
export function shovelEndCell(s, end) {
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
export function shovelRow(s, onChange) {
	const { vhost, name } = s
	const isStatic = s.type === 'static'
	const { restartItem, ...parts } = shovelStateParts(s, onChange)
	return {
		...parts,
		key: JSON.stringify([vhost, name]) + s.node,
		name,
		cells: [
			[{ text: name, href: linkPage('shovel', vhost, name) }, isStatic ? 'static' : `in ${vhost}`],
			stateCell(s),
			shovelEndCell(s, 'src'),
			shovelEndCell(s, 'dest'),
			...countCells(s),
		],
		actions: isStatic
			? []
			: [
					...changeItems({ component: 'shovel', vhost, name }, s.paused, onChange),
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
export const statusFromParameter = ({ vhost, name, value }) => ({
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
export function federationRow(s, upstream, onChange) {
	const name = s[s.type]
	const restartPath = () => apiPath`federation-links/vhost/${s.vhost}/${s.id}/${s.node}/restart`
	const description = `the link from ${s.upstream} to ${name}`
	const { restartItem, ...parts } = stateParts(s, restartPath, description, onChange)
	return {
		...parts,
		key: s.id + s.node,
		name: description,
		cells: [
			[{ text: s.upstream, href: linkPage('federation-upstream', s.vhost, s.upstream) }, `in ${s.vhost}`],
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
 * @param {Status} s
 * @param {() => void} onChange
 */
export const shovelStateParts = (s, onChange) =>
	stateParts(s, () => apiPath`shovels/vhost/${s.vhost}/${s.name}/restart`, `the shovel ${s.name}`, onChange)

/**
 * Returns the menu items that pause or resume a link, and edit it.
 * @param {import('./common.js').ParameterName} p
 * @param {boolean | undefined} paused undefined if there is no status; the link's page knows it then
 * @param {() => void} onChange
 */
export const changeItems = (p, paused, onChange) => [
	isPolicymaker() &&
		paused !== undefined && {
			text: paused ? 'Resume' : 'Pause',
			onSelect: () => setPaused(p, !paused).then(onChange),
		},
	isPolicymaker() && { text: 'Edit…', onSelect: () => editLink(p, onChange) },
]

/**
 * @param {import('./common.js').ParameterName} p
 * @param {() => void} onChange
 */
export const editLink = (p, onChange) =>
	runAction(async () => (await (await import('./edit.js')).showEditDialog(p)) && onChange())
