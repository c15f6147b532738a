// The Policies page.
import { adminLayout, pageHeader, staticTable } from '../admin.js'
import { get } from '../api.js'
import { confirmDeletePolicy, showPolicyDialog } from '../dialogs/policy.js'
import { h } from '../dom.js'
import { link, pageReloader, scope } from '../location.js'
import { menu } from '../menu.js'
import { isAdmin } from '../session.js'
import { formatSetting } from '../settings.js'

/** @typedef {import('../dialogs/policy.js').Policy} Policy */

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [vhost, name], signal }) {
	const container = adminLayout(main, 'policies')
	const redraw = pageReloader()
	const [policies, operatorPolicies] = await Promise.all([
		get('policies', { signal }),
		get('operator-policies', { signal }),
	])
	const all = /** @type {Policy[]} */ ([
		...policies,
		...operatorPolicies.map((/** @type {any} */ p) => ({ ...p, operator: true })),
	])
	const shown = all.filter(p =>
		name !== undefined ? p.vhost === vhost && p.name === name : !scope.vhost || p.vhost === scope.vhost,
	)
	container.append(
		pageHeader(
			name ?? 'Policies',
			'A policy applies settings to all queues or exchanges whose names match its pattern.',
			h('button.primary', { onclick: () => showPolicyDialog(null, redraw) }, 'Add policy'),
		),
		staticTable(
			['Name', 'Virtual host', 'Pattern', 'Apply to', 'Priority#', 'Definition', ''],
			shown.map(p => [
				h('a', { href: link('policies', p.vhost, p.name) }, p.name),
				p.vhost,
				h('span.code', p.pattern),
				`${p['apply-to']}${p.operator ? ' (operator policy)' : ''}`,
				String(p.priority),
				h(
					'ul',
					Object.entries(p.definition).map(([k, v]) =>
						h('li', h('span.code', k), `: ${formatSetting(k, v)}`),
					),
				),
				(!p.operator || isAdmin()) &&
					menu({ label: '⋯', name: `Actions for ${p.name}`, plain: true }, () => [
						{ text: 'Edit…', onSelect: () => showPolicyDialog(p, redraw) },
						{ text: 'Delete…', danger: true, onSelect: () => confirmDeletePolicy(p, redraw) },
					]).element,
			]),
			'No policies.',
		),
	)
}
