// The table and form for the permissions of users in virtual hosts.
import { staticTable } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h, setText } from '../dom.js'
import { formatCount, pluralize } from '../format.js'
import { forEachConcurrently } from '../jobs.js'
import { link } from '../location.js'
import { menu } from '../menu.js'
import { runAction } from '../notifications.js'
import { refreshSession, session } from '../session.js'
import { reviewSetting, saveSetting } from './changes.js'
import { loadDependents, reviewDependents } from './owners.js'
import { topicPermissionsSection } from './topic-permissions.js'

/** @typedef {{user: string, vhost: string, configure: string, write: string, read: string}} Permission */

const kinds = /** @type {const} */ (['configure', 'write', 'read'])
const patternsOf = (/** @type {Record<string, any>} */ { configure, write, read }) => ({ configure, write, read })

/**
 * Describes a permission pattern by the existing names that it matches.
 * @param {string} vhost
 * @param {string} pattern
 * @param {AbortSignal} signal
 */
async function describePattern(vhost, pattern, signal) {
	if (pattern === '' || pattern === '^$') return 'no access'
	if (pattern === '.*' || pattern === '^.*$') return 'all queues and exchanges'
	try {
		const path = apiPath`leveret/permissions/${vhost}/preview`
		const { queues, exchanges, names } = await request('POST', path, { pattern }, { signal })
		if (queues + exchanges <= 3) return names.join(', ') || 'no existing queue or exchange'
		const counts = [queues && pluralize(queues, 'queue'), exchanges && pluralize(exchanges, 'exchange')]
		return (
			`${counts.filter(Boolean).join(' and ')}: ${names.slice(0, 3).join(', ')} ` +
			`and ${formatCount(queues + exchanges - 3)} more`
		)
	} catch (err) {
		return /** @type {Error} */ (err).message
	}
}

/**
 * @param {string} user
 * @param {string} vhost
 * @returns {import('./changes.js').Setting}
 */
const permissionSetting = (user, vhost) => ({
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
 * @param {Partial<Permission>} p
 * @param {string[]} candidates the users or virtual hosts to offer
 * @param {() => void} onChange
 */
async function showPermissionDialog(p, candidates, onChange) {
	const isEdit = p.configure !== undefined
	const labels = { configure: 'Configure (regex)', write: 'Write (regex)', read: 'Read (regex)' }
	const operations = {
		configure: 'Declare and delete',
		write: 'Publish and bind queues',
		read: 'Consume and bind to exchanges',
	}
	const settingOf = (/** @type {Record<string, any>} */ v) => permissionSetting(p.user ?? v.other, p.vhost ?? v.other)
	await showDialog({
		title: isEdit
			? `Permissions of ${p.user} in ${p.vhost}`
			: p.user === undefined
				? `Set permissions in ${p.vhost}`
				: `Set permissions for ${p.user}`,
		confirm: 'Save',
		fields: [
			{
				name: 'other',
				label: p.user === undefined ? 'User' : 'Virtual host',
				kind: 'select',
				options: candidates,
			},
			...kinds.map(r => ({ name: r, label: labels[r], value: p[r] ?? '.*', code: true })),
		],
		onOpen: f => f.byName.other.show(!isEdit),
		async review(v, signal, f) {
			for (const r of kinds) {
				const matches = await describePattern(p.vhost ?? v.other, v[r], signal)
				if (!signal.aborted) f.byName[r].help(`${operations[r]}: ${matches}`)
			}
			const review = await reviewSetting(settingOf(v), isEdit ? patternsOf(p) : undefined, patternsOf(v), signal)
			return reviewDependents(review, p.user ?? v.other, { vhost: p.vhost ?? v.other, ...patternsOf(v) }, signal)
		},
		onSubmit: v => saveSetting(settingOf(v), patternsOf(v), `Saved ${settingOf(v).description}.`, onChange),
	})
}

/**
 * Renders the permissions and topic permissions of one user, or of all users in one virtual host.
 * @param {{user?: string, vhost?: string}} owner
 * @param {AbortSignal} signal
 * @param {() => void} onChange
 */
export async function permissionsSections(owner, signal, onChange) {
	const subjectKind = owner.user === undefined ? 'user' : 'vhost'
	const path = owner.user === undefined ? apiPath`vhosts/${owner.vhost ?? ''}` : apiPath`users/${owner.user}`
	/** @type {[Permission[], import('./topic-permissions.js').TopicPermission[], {name: string}[]]} */
	const [all, topics, subjects] = await Promise.all([
		get(`${path}/permissions`, { signal }),
		get(`${path}/topic-permissions`, { signal }),
		get(`${subjectKind}s?columns=name`, { signal }),
	])
	const names = subjects.map(s => s.name)
	const unassigned = names.filter(n => !all.some(p => p[subjectKind] === n))
	const hints = /** @type {(() => Promise<void>)[]} */ ([])
	const patternCell = (/** @type {Permission} */ p, /** @type {'configure' | 'write' | 'read'} */ r) => {
		const hint = h('small')
		const isRestricted = r !== 'configure' && topics.some(t => t.user === p.user && t.vhost === p.vhost)
		hints.push(async () =>
			setText(
				hint,
				(await describePattern(p.vhost, p[r], signal)) + (isRestricted ? '; topic permissions apply' : ''),
			),
		)
		return [h('span.code', p[r] || '^$'), ' ', hint]
	}
	const remove = (/** @type {Permission} */ p) => {
		const setting = permissionSetting(p.user, p.vhost)
		const save = () => saveSetting(setting, undefined, `Removed ${setting.description}.`, onChange)
		return runAction(async () => {
			if (!(await loadDependents(p.user, { vhost: p.vhost })).length) return save()
			await showDialog({
				title: `Remove ${setting.description}?`,
				danger: true,
				confirm: 'Remove permissions',
				review: (_, signal) => reviewDependents({}, p.user, { vhost: p.vhost }, signal),
				onSubmit: save,
			})
		})
	}
	const table = staticTable(
		[subjectKind === 'user' ? 'User' : 'Virtual host', 'Configure', 'Write', 'Read', ''],
		all.map(p => [
			h('a', { href: link(subjectKind + 's', p[subjectKind]) }, p[subjectKind]),
			...kinds.map(r => patternCell(p, r)),
			menu({ label: '⋯', name: `Actions for ${p.user} in ${p.vhost}`, plain: true }, () => [
				{ text: 'Edit…', onSelect: () => showPermissionDialog(p, [p[subjectKind]], onChange) },
				{ text: 'Remove', onSelect: () => remove(p) },
			]).element,
		]),
		subjectKind === 'user'
			? 'No user has permissions in this virtual host.'
			: 'This user has no permissions in any virtual host.',
	)
	forEachConcurrently(hints, signal, load => load())
	const add = () => showPermissionDialog(owner, unassigned, onChange)
	return [
		h(
			'section.subsection',
			h(
				'header.between',
				h('h2', 'Permissions'),
				unassigned.length > 0 && h('button', { onclick: add }, 'Set permissions'),
			),
			table,
		),
		topicPermissionsSection(owner, topics, names, onChange),
	]
}
