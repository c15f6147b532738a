// The Limits page, and the limits section of a user's or a virtual host's page.
import { adminLayout, pageHeader, staticTable } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { reviewSetting, saveSetting } from '../dialogs/changes.js'
import { h } from '../dom.js'
import { formatCount } from '../format.js'
import { link, pageReloader } from '../location.js'
import { runAction } from '../notifications.js'

/** @type {import('../location.js').Page} */
export default async function page(main, { signal }) {
	const body = adminLayout(main, 'limits')
	const redraw = pageReloader()
	const sections = await Promise.all([
		limitsSection('vhost', undefined, redraw),
		limitsSection('user', undefined, redraw),
	])
	body.append(
		pageHeader(
			'Limits',
			'New connections, channels and queues over a limit are refused. Existing ones are not affected.',
		),
		...sections,
	)
}

/** @typedef {'user' | 'vhost'} OwnerKind */

const limitsByKind = { user: ['max-connections', 'max-channels'], vhost: ['max-connections', 'max-queues'] }

/**
 * @param {OwnerKind} kind
 * @param {string} name
 * @param {string} limit
 * @returns {import('../dialogs/changes.js').Setting}
 */
const limitSetting = (kind, name, limit) => ({
	description: `the ${limit} limit of ${name}`,
	async read(signal) {
		const value = (await get(apiPath`${kind}-limits/${name}`, { signal }))[0]?.value[limit]
		return value === undefined ? undefined : { value }
	},
	write: body => request(body ? 'PUT' : 'DELETE', apiPath`${kind}-limits/${name}/${limit}`, body),
})

/**
 * @param {OwnerKind} kind
 * @param {string} name
 * @param {() => void} onChange
 */
const addLimit = (kind, name, onChange) =>
	showDialog({
		title: `Set a limit for ${name}`,
		confirm: 'Save limit',
		fields: [
			{ name: 'limit', label: 'Limit', kind: 'choice', options: limitsByKind[kind] },
			{
				name: 'value',
				label: 'Value',
				kind: 'number',
				required: true,
				help: '0 refuses all new ones. Existing ones are not affected.',
			},
		],
		review: async ({ limit, value }, signal) =>
			value === undefined ? {} : reviewSetting(limitSetting(kind, name, limit), undefined, { value }, signal),
		onSubmit: ({ limit, value }) =>
			saveSetting(limitSetting(kind, name, limit), { value }, `Set ${limit} of ${name} to ${value}.`, onChange),
	})

/**
 * @param {import('../dialogs/changes.js').Setting} setting
 * @param {() => void} onChange
 */
const removeLimit = (setting, onChange) =>
	runAction(() => saveSetting(setting, undefined, `Removed ${setting.description}.`, onChange))

/**
 * Renders the limits of one user or virtual host, or of all if name is undefined.
 * @param {OwnerKind} kind
 * @param {string | undefined} name
 * @param {() => void} onChange
 */
export async function limitsSection(kind, name, onChange) {
	const all = await get(name === undefined ? `${kind}-limits` : apiPath`${kind}-limits/${name}`)
	const rows = all.flatMap((/** @type {any} */ l) =>
		Object.entries(l.value).map(([limit, value]) => ({
			of: l[kind] ?? name,
			limit,
			value: /** @type {number} */ (value),
		})),
	)
	return h(
		'section.subsection',
		h(
			'header.between',
			h('h2', name === undefined ? (kind === 'user' ? 'User limits' : 'Virtual host limits') : 'Limits'),
			name !== undefined && h('button', { onclick: () => addLimit(kind, name, onChange) }, 'Add limit'),
		),
		staticTable(
			[name === undefined && (kind === 'user' ? 'User' : 'Virtual host'), 'Limit', 'Value#', ''],
			rows.map((/** @type {{of: string, limit: string, value: number}} */ r) => [
				h('a', { href: link(kind + 's', r.of) }, r.of),
				r.limit,
				formatCount(r.value),
				h(
					'button.small',
					{ onclick: () => removeLimit(limitSetting(kind, r.of, r.limit), onChange) },
					'Remove',
				),
			]),
			name === undefined
				? `No limits. To add one, open the page of a ${kind === 'user' ? 'user' : 'virtual host'}.`
				: 'No limits.',
		),
	)
}
