// The table and form for the permissions of users in virtual hosts.
import { adminLink, adminSection } from '../admin/common.js'
import { apiPath, ask, get, request } from '../api.js'
import { formatCount, pluralize } from '../format.js'
import { showDialog } from '../kit/dialog.js'
import { nameFilter, readNameFilter } from '../kit/list.js'
import { mapLoaded, useLoad } from '../kit/load.js'
import { moreMenu } from '../kit/menu.js'
import { table } from '../kit/table.js'
import { h, useSettled } from '../kit/view.js'
import { runAction } from '../notifications.js'
import { refreshSession, session } from '../session.js'
import { reviewSetting, saveSetting } from './changes.js'
import { loadDependents, reviewDependents } from './owners.js'
import { topicPermissionsSection } from './topic-permissions.js'

/** @typedef {{user: string, vhost: string, configure: string, write: string, read: string}} Permission */
/** @typedef {'configure' | 'write' | 'read'} Kind */
/** @typedef {import('../api.js').RequestOptions} RequestOptions */

const kinds = /** @type {Kind[]} */ (['configure', 'write', 'read'])
const labels = { configure: 'Configure', write: 'Write', read: 'Read' }
const operations = {
	configure: 'Declare and delete',
	write: 'Publish and bind queues',
	read: 'Consume and bind to exchanges',
}

/** The rows of the table. A filter finds the others, because each pattern in a row costs a request. */
const maxShown = 50

const patternsOf = (/** @type {Record<string, any>} */ { configure, write, read }) => ({ configure, write, read })

/** Describes a pattern that matches every name or none, and returns "" for any other. */
const describeTrivial = (/** @type {string} */ pattern) =>
	['', '^$'].includes(pattern) ? 'no access' : ['.*', '^.*$'].includes(pattern) ? 'all queues and exchanges' : ''

/**
 * @param {string[]} names the first of the names
 * @param {Record<string, number>} counts by noun
 */
function listMatches(names, counts) {
	const total = Object.values(counts).reduce((sum, n) => sum + n)
	if (total <= 3) return names.join(', ') || `no existing ${Object.keys(counts).join(' or ')}`
	const totals = Object.entries(counts).flatMap(([noun, n]) => (n ? pluralize(n, noun) : []))
	return `${totals.join(' and ')}: ${names.slice(0, 3).join(', ')} and ${formatCount(total - 3)} more`
}

/**
 * Describes what a pattern allows on the existing queues and exchanges.
 * @param {string} vhost
 * @param {Kind} kind
 * @param {string} pattern
 * @param {RequestOptions} options
 */
async function describePattern(vhost, kind, pattern, options) {
	const m = await ask(apiPath`leveret/permissions/${vhost}/preview`, { pattern }, options)
	const queues = listMatches(m.queue_names, { queue: m.queues })
	const exchanges = listMatches(m.exchange_names, { exchange: m.exchanges })
	const sentences = {
		configure: [`${operations.configure}: ${listMatches(m.names, { queue: m.queues, exchange: m.exchanges })}.`],
		write: [
			`Publish to: ${exchanges}.`,
			m.queues && `Bind: ${queues}.`,
			m.default_exchange
				? 'The default exchange, amq.default, reaches every queue.'
				: m.queues && 'To publish to a queue by its name, the pattern must also match amq.default.',
		],
		read: [`Consume from: ${queues}.`, m.exchanges && `Bind to: ${exchanges}.`],
	}
	return sentences[kind].filter(Boolean).join(' ')
}

/** @param {{vhost: string, kind: Kind, pattern: string}} props */
function PatternHelp({ vhost, kind, pattern }) {
	const trivial = describeTrivial(pattern)
	const isSettled = useSettled(pattern) === pattern
	const help = useLoad(!trivial && isSettled && (o => describePattern(vhost, kind, pattern, o)), [vhost, pattern], {
		interval: 0,
	})
	return trivial ? `${operations[kind]}: ${trivial}.` : h('span', help.error?.message ?? help.data ?? 'Checking…')
}

/**
 * Returns a function that describes a pattern of a permission. Patterns are loaded in turn, and each only once.
 * @param {Permission[]} all
 * @returns {(p: Permission, kind: Kind) => string | undefined}
 */
function usePatternHints(all) {
	const keyOf = (/** @type {Permission} */ p, /** @type {Kind} */ kind) => JSON.stringify([p.vhost, kind, p[kind]])
	const keys = [...new Set(all.flatMap(p => kinds.filter(k => !describeTrivial(p[k])).map(k => keyOf(p, k))))]
	/** @param {RequestOptions} o */
	async function load(o) {
		const hints = /** @type {Record<string, string>} */ ({})
		for (const key of keys) {
			const [vhost, kind, pattern] = JSON.parse(key)
			hints[key] = await describePattern(vhost, kind, pattern, o).catch(err => err.message)
		}
		return hints
	}
	const hints = useLoad(load, [keys.join()], { interval: 60_000, keep: true })
	return (p, kind) => describeTrivial(p[kind]) || hints.data?.[keyOf(p, kind)]
}

/**
 * @param {{user: string, vhost: string}} p
 * @returns {import('./changes.js').Setting}
 */
const permissionSetting = ({ user, vhost }) => ({
	description: `the permissions of ${user} in ${vhost}`,
	async read(signal) {
		const all = /** @type {Permission[]} */ (await get(apiPath`users/${user}/permissions`, { signal }))
		return all.filter(p => p.vhost === vhost).map(patternsOf)[0]
	},
	async write(value) {
		await request(value ? 'PUT' : 'DELETE', apiPath`permissions/${vhost}/${user}`, value)
		if (user === session.name) await refreshSession()
	},
})

/**
 * @param {Partial<Permission>} given a permission to edit, or the user or the virtual host of a new one
 * @param {string[]} [candidates] the users or virtual hosts to offer for a new permission
 */
function showPermissionDialog(given, candidates) {
	const ownerOf = (/** @type {Record<string, any>} */ v) => ({ user: v.other, vhost: v.other, ...given })
	const newTitle = `Set permissions ${given.user === undefined ? `in ${given.vhost}` : `for ${given.user}`}`
	return showDialog({
		title: candidates ? newTitle : `Permissions of ${given.user} in ${given.vhost}`,
		confirm: 'Save',
		body:
			!candidates &&
			given.user === session.name &&
			h('p', h('b', 'These are your own permissions.'), ' They also limit what you can do in the management UI.'),
		fields: [
			candidates && {
				name: 'other',
				label: given.user === undefined ? 'User' : 'Virtual host',
				kind: 'select',
				options: candidates,
			},
			...kinds.map(kind => ({
				name: kind,
				label: `${labels[kind]} (regex)`,
				value: given[kind] ?? '.*',
				code: true,
				help: (/** @type {any} */ v) => h(PatternHelp, { vhost: ownerOf(v).vhost, kind, pattern: v[kind] }),
			})),
		],
		async review(v, signal) {
			const { user, vhost } = ownerOf(v)
			const initial = candidates ? undefined : patternsOf(given)
			const review = await reviewSetting(permissionSetting({ user, vhost }), initial, patternsOf(v), signal)
			return reviewDependents(review, user, { vhost, ...patternsOf(v) }, signal)
		},
		onSubmit: v => saveSetting(permissionSetting(ownerOf(v)), patternsOf(v)),
	})
}

/**
 * Asks first if the permission is the user's own, or if a link or a schedule needs it.
 * @param {Permission} p
 */
async function removePermission(p) {
	const setting = permissionSetting(p)
	const remove = () => saveSetting(setting, undefined)
	const isOwn = p.user === session.name
	if (!isOwn && !(await loadDependents(p.user, { vhost: p.vhost })).length) return remove()
	await showDialog({
		title: `Remove ${setting.description}?`,
		danger: true,
		confirm: 'Remove permissions',
		body:
			isOwn &&
			h(
				'p',
				h('b', `You will lose your own access to the queues, exchanges and messages in ${p.vhost}.`),
				' As an administrator, you can set your permissions again on this page.',
			),
		review: (_, signal) => reviewDependents({}, p.user, { vhost: p.vhost }, signal),
		onSubmit: remove,
	})
}

/**
 * The permissions and topic permissions of one user, or of all users in one virtual host.
 * @param {{user: string, vhost?: undefined} | {vhost: string, user?: undefined}} owner
 */
export function Permissions({ user, vhost }) {
	const owner = user === undefined ? { vhost } : { user }
	const subject = user === undefined ? 'user' : 'vhost'
	const path = user === undefined ? apiPath`vhosts/${vhost}` : apiPath`users/${user}`
	/** @type {import('../kit/load.js').Loaded<Permission[]>} */
	const all = useLoad(o => get(`${path}/permissions`, o), [path])
	/** @type {import('../kit/load.js').Loaded<import('./topic-permissions.js').TopicPermission[]>} */
	const topics = useLoad(o => get(`${path}/topic-permissions`, o), [path])
	/** @type {{name: string}[] | undefined} */
	const subjects = useLoad(o => get(`${subject}s?columns=name`, o), [subject]).data
	const names = subjects?.map(s => s.name)
	const assigned = new Set(all.data?.map(p => p[subject]))
	const unassigned = all.data && names?.filter(name => !assigned.has(name))
	const isLong = assigned.size > maxShown
	const { matches } = readNameFilter()
	const rows = mapLoaded(all, data => data.filter(p => !isLong || matches?.(p[subject])))
	const hintOf = usePatternHints(rows.data?.slice(0, maxShown) ?? [])
	const topicSubjects = new Set(topics.data?.map(t => t[subject]))
	/** @type {(kind: Kind) => import('../kit/table.js').Column<Permission>} */
	const patternColumn = kind => [
		labels[kind],
		p => {
			const hint = hintOf(p, kind)
			const isRestricted = kind !== 'configure' && topicSubjects.has(p[subject])
			const text = hint && isRestricted ? hint.replace(/\.?$/, '; topic permissions apply') : hint
			return [h('span.code', p[kind] || '^$'), h('small', text)]
		},
	]
	/** @param {Permission} p */
	const actions = p =>
		moreMenu(`Actions for ${p.user} in ${p.vhost}`, [
			{ text: 'Edit…', onSelect: () => showPermissionDialog(p) },
			{
				text: p.user === session.name ? 'Remove…' : 'Remove',
				onSelect: () => runAction(() => removePermission(p)),
			},
		])
	const add = () => showPermissionDialog(owner, unassigned)
	return [
		adminSection(
			'Permissions',
			[
				isLong && nameFilter('Filter permissions'),
				!!unassigned?.length && h('button', { onClick: add }, 'Set permissions'),
			],
			table({
				label: 'Permissions',
				class: 'permissions',
				rows,
				key: p => p[subject],
				limit: maxShown,
				columns: [
					[subject === 'user' ? 'User' : 'Virtual host', p => adminLink(subject, p[subject])],
					...kinds.map(patternColumn),
					['', actions],
				],
				empty: isLong
					? 'Nothing matches this filter.'
					: subject === 'user'
						? 'No user has permissions in this virtual host.'
						: 'This user has no permissions in any virtual host. Applications cannot connect with it.',
			}),
		),
		topicPermissionsSection(owner, topics, names),
	]
}
