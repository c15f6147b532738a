// The table and form for topic permissions, which restrict the routing keys that a user can use on a topic exchange.
import { staticTable } from '../admin.js'
import { ApiError, apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { link } from '../location.js'
import { menu } from '../menu.js'
import { reviewSetting, saveSetting } from './changes.js'
import { reviewDependents } from './owners.js'

/** @typedef {{user: string, vhost: string, exchange: string, write: string, read: string}} TopicPermission */

const patternsOf = (/** @type {Record<string, any>} */ { write, read }) => ({ write, read })
const exchangeLabel = (/** @type {string=} */ name) => name || 'the default exchange'

/**
 * @param {TopicPermission} p
 * @returns {import('./changes.js').Setting}
 */
const topicSetting = ({ user, vhost, exchange }) => ({
	description: `the topic permissions of ${user} for ${exchangeLabel(exchange)} in ${vhost}`,
	async read(signal) {
		const all = /** @type {TopicPermission[]} */ (await get(apiPath`users/${user}/topic-permissions`, { signal }))
		return all.filter(p => p.vhost === vhost && p.exchange === exchange).map(patternsOf)[0]
	},
	async write(value) {
		const path = apiPath`topic-permissions/${vhost}/${user}`
		if (value) return request('PUT', path, { exchange, ...value })
		// With an empty exchange name, the path names all topic permissions of the user in the virtual host.
		if (exchange === '' && (await get(path)).length > 1)
			throw new ApiError(0, {
				reason:
					'Nothing was removed. A topic permission without an exchange name can be removed only after the ' +
					`other topic permissions of ${user} in ${vhost}.`,
			})
		return request('DELETE', path + apiPath`/${exchange}`)
	},
})

/**
 * @param {Partial<TopicPermission>} given
 * @param {string[]} candidates the users or virtual hosts to offer
 * @param {() => void} onChange
 */
function showTopicDialog(given, candidates, onChange) {
	const isEdit = given.exchange !== undefined
	const settingOf = (/** @type {Record<string, any>} */ v) =>
		topicSetting({ user: v.other, vhost: v.other, exchange: v.exchange, ...given, ...patternsOf(v) })
	return showDialog({
		title: isEdit
			? `Topic permissions of ${given.user} for ${exchangeLabel(given.exchange)}`
			: 'Set topic permissions',
		confirm: 'Save',
		fields: [
			{
				name: 'other',
				label: given.user === undefined ? 'User' : 'Virtual host',
				kind: 'select',
				options: candidates,
			},
			{
				name: 'exchange',
				label: 'Topic exchange',
				required: !isEdit,
				value: given.exchange,
				placeholder: 'amq.topic',
			},
			{
				name: 'write',
				label: 'Write (regex)',
				value: given.write ?? '.*',
				code: true,
				help: 'The routing keys that the user can publish with. {username} and {vhost} are replaced.',
			},
			{
				name: 'read',
				label: 'Read (regex)',
				value: given.read ?? '.*',
				code: true,
				help: 'The routing keys that the user can bind with.',
			},
		],
		onOpen(f) {
			f.byName.other.show(!isEdit)
			f.byName.exchange.show(!isEdit)
		},
		async review(v, signal) {
			const review = await reviewSetting(settingOf(v), isEdit ? patternsOf(given) : undefined, patternsOf(v), signal)
			const change = { vhost: given.vhost ?? v.other, exchange: given.exchange ?? v.exchange, ...patternsOf(v) }
			return reviewDependents(review, given.user ?? v.other, change, signal)
		},
		onSubmit: v => saveSetting(settingOf(v), patternsOf(v), `Saved ${settingOf(v).description}.`, onChange),
	})
}

/**
 * Asks first, because removing a topic permission allows more than before.
 * @param {TopicPermission} p
 * @param {() => void} onChange
 */
const confirmRemove = (p, onChange) =>
	showDialog({
		title: 'Remove topic permissions?',
		danger: true,
		confirm: 'Allow all routing keys',
		body: h(
			'p',
			`${p.user} will be able to publish and bind with any routing key on ${exchangeLabel(p.exchange)} ` +
				`in ${p.vhost}.`,
		),
		onSubmit: () => saveSetting(topicSetting(p), undefined, `Removed ${topicSetting(p).description}.`, onChange),
	})

/**
 * @param {{user?: string, vhost?: string}} owner
 * @param {TopicPermission[]} all
 * @param {string[]} candidates all users, or all virtual hosts
 * @param {() => void} onChange
 */
export function topicPermissionsSection(owner, all, candidates, onChange) {
	const subjectKind = owner.user === undefined ? 'user' : 'vhost'
	return h(
		'section.subsection',
		h(
			'header.between',
			h('h2', 'Topic permissions'),
			h('button', { onclick: () => showTopicDialog(owner, candidates, onChange) }, 'Set topic permissions'),
		),
		staticTable(
			[subjectKind === 'user' ? 'User' : 'Virtual host', 'Exchange', 'Write', 'Read', ''],
			all.map(p => [
				h('a', { href: link(subjectKind + 's', p[subjectKind]) }, p[subjectKind]),
				p.exchange,
				h('span.code', p.write || '^$'),
				h('span.code', p.read || '^$'),
				menu(
					{ label: '⋯', name: `Actions for ${p[subjectKind]} on ${exchangeLabel(p.exchange)}`, plain: true },
					() => [
						{ text: 'Edit…', onSelect: () => showTopicDialog(p, [p[subjectKind]], onChange) },
						{ text: 'Remove…', danger: true, onSelect: () => confirmRemove(p, onChange) },
					],
				).element,
			]),
			'No topic permissions. All routing keys are allowed.',
		),
	)
}
