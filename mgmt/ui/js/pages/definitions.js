// The Definitions page: export, and import with a preview.
import { adminLayout, pageHeader } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { describeImpact, impactKey, removedBy, seenIn } from '../dialogs/policy-impact.js'
import { h, setChildren } from '../dom.js'
import { formatCount, formatDateTime, formatValue, pluralize } from '../format.js'
import { downloadFile, notify, runAction } from '../notifications.js'
import { formatJson } from '../payload.js'
import { requestSeen } from '../seen.js'
import { refreshSession, session } from '../session.js'

/**
 * @typedef {{
 *   kind: string,
 *   vhost?: string,
 *   name: string,
 *   text?: string,
 *   patterns?: string,
 *   skipped?: boolean,
 *   next?: number[],
 *   details?: object,
 *   reason?: string,
 *   changes?: {field: string, from: any, to: any}[],
 * }} PlanItem
 */
/**
 * A shovel or upstream that consumes from another broker.
 * @typedef {{component: string, vhost: string, name: string, brokers: string[], queue?: string, exchange?: string}}
 *   RemoteLink
 */
/**
 * more counts the changes omitted from the lists.
 * @typedef {{
 *   new: PlanItem[],
 *   changed: PlanItem[],
 *   same: number,
 *   unknown: PlanItem[],
 *   more?: number,
 *   more_unknown?: number,
 *   skipped?: number,
 *   pruned?: PlanItem[],
 *   more_pruned?: number,
 *   kept?: PlanItem[],
 *   more_kept?: number,
 *   prune_refused?: string,
 *   impact: import('../dialogs/policy-impact.js').Impact[],
 *   remote_links: RemoteLink[],
 * }} ImportPlan
 */

/**
 * Renders a list of changes. If from equals to, the node has withheld the values, as it does for passwords.
 * @param {string} sign
 * @param {PlanItem[]} items
 */
const changeItems = (sign, items) =>
	items.map(i =>
		h(
			'li',
			{ 'data-sign': sign },
			h('b', { 'aria-hidden': 'true' }, sign),
			h(
				'span',
				`${i.kind.replaceAll('_', ' ')} `,
				h('b', i.name),
				i.vhost && i.vhost !== i.name && ` in ${i.vhost}`,
				i.text &&
					(i.patterns || i.skipped || !i.changes?.length) && // the text of a topic permission is its exchange
					`${sign === '?' || sign === '!' ? ': ' : ', '}${i.text}`,
				i.patterns && !i.changes?.length && `: ${i.patterns}`,
				i.details && !i.changes?.length && `, ${JSON.stringify(i.details)}`,
				i.changes?.map(
					(c, n) =>
						(n ? ', ' : i.skipped ? '; ' : ': ') +
						(c.from === c.to
							? `${c.field} changed`
							: `${c.field} ${formatChange(c.from)} → ${formatChange(c.to)}`),
				),
				i.reason && `; kept because ${i.reason}`,
				i.next && `; runs next at ${i.next.map(t => formatDateTime(t)).join(', ')}`,
			),
		),
	)

/** @param {PlanItem[]} items that an import skips, or stores with a warning */
const warningItems = items => [
	changeItems(
		'!',
		items.filter(i => i.skipped),
	),
	changeItems(
		'?',
		items.filter(i => !i.skipped),
	),
]

const maxShownWarnings = 1000

/**
 * Shows what an import has done.
 * @param {HTMLElement} result
 * @param {{section: string, vhost?: string, name: string, text: string, skipped: boolean}[]} warnings
 * @param {number} changes
 * @param {number} paused links
 */
function showOutcome(result, warnings, changes, paused) {
	const skipped = warnings.filter(w => w.skipped).length
	const summary = `Imported ${pluralize(changes, 'change')}${skipped ? ` and skipped ${formatCount(skipped)}` : ''}.`
	const items = warnings
		.slice(0, maxShownWarnings)
		.map(w => ({ ...w, kind: w.section.replace(/ies$/, 'y').replace(/s$/, '') }))
	setChildren(
		result,
		h('p', h(skipped ? 'b.error' : 'b', summary), paused > 0 && ` Paused ${pluralize(paused, 'link')}.`),
		items.length > 0 &&
			h(
				'ul.changes',
				warningItems(items),
				warnings.length > items.length &&
					h('li', `and ${formatCount(warnings.length - items.length)} more, which the node’s log lists`),
			),
	)
	notify(summary)
}

/** @param {any} v */
const formatChange = v =>
	v === null || v === undefined || v === '' ? 'none' : typeof v === 'number' ? formatCount(v) : formatValue(v)

/** Identifies the consequences of an import, so that the import can stop if they differ from the preview. */
const planKey = (/** @type {ImportPlan} */ plan) =>
	JSON.stringify(
		[plan.new, plan.changed, plan.pruned, plan.unknown, plan.remote_links, plan.impact.map(impactKey)],
		(key, v) => (key === 'next' ? undefined : v),
	)

/**
 * Names what the imported links would take from other brokers.
 * @param {RemoteLink[]} links
 * @param {HTMLElement} startBox the checkbox that starts them
 */
function describeRemoteLinks(links, startBox) {
	const sourceOf = (/** @type {RemoteLink} */ { component, queue, exchange }) =>
		component === 'shovel'
			? queue
				? `removes messages from queue ${queue}`
				: `copies messages from exchange ${exchange}`
			: `removes messages from ${queue ? `queue ${queue}` : 'the namesake of each federated queue'}, and copies ` +
				`those of ${exchange ? `exchange ${exchange}` : 'each federated exchange'},`
	return h(
		'div.impact',
		h('p', h('b.error', `The file makes ${pluralize(links.length, 'link')} consume from another broker.`)),
		h(
			'ul',
			links.map(l =>
				h(
					'li',
					l.component === 'shovel' ? 'Shovel ' : 'Upstream ',
					h('b', l.name),
					` in ${l.vhost} ${sourceOf(l)} on `,
					h('span.code', l.brokers.join(', ')),
				),
			),
		),
		h(
			'p',
			'The import pauses these links, including those that are running, unless you start them now.',
			' You can resume each link on its page.',
		),
		h('p', h('label', startBox, ' Start these links')),
	)
}

/** @type {import('../location.js').Page} */
export default function page(main) {
	const body = adminLayout(main, 'definitions')
	const result = h('div.result')
	const vhost = h(
		'select',
		{ 'aria-label': 'Virtual host to export' },
		h('option', { value: '' }, 'All virtual hosts'),
		session.vhosts.map(v => h('option', { value: 'v' + v }, v)),
	)
	const exportDefinitions = () =>
		runAction(async () => {
			// The text is indented without being parsed, so that every number stays as the node wrote it.
			const path = vhost.value ? apiPath`definitions/${vhost.value.slice(1)}` : 'definitions'
			const tokens = formatJson(await get(path, { asText: true }))
			if (!tokens) throw new Error('The download was interrupted. Try again.')
			downloadFile(
				`${session.node}-${new Date().toISOString().slice(0, 10)}.json`,
				tokens.map(t => t[1]).join(''),
			)
		})
	const file = h('input', {
		type: 'file',
		accept: '.json,application/json',
		id: 'definitions-file',
		onclick: () => {
			file.value = ''
		},
		onchange: async () => {
			const selectedFile = file.files?.[0]
			if (!selectedFile) return
			// The node gets a snapshot of the file's bytes, so that the import is exactly what the preview describes.
			const contents = new Blob([await selectedFile.arrayBuffer()])
			let definitions
			try {
				definitions = JSON.parse(await contents.text())
				if (definitions?.constructor !== Object) throw new Error('expected a JSON object.')
			} catch (err) {
				return setChildren(
					result,
					h(
						'p.error',
						`${selectedFile.name} is not a definitions file: ${/** @type {Error} */ (err).message}`,
					),
				)
			}
			// The export of a single virtual host has no vhost field in its entries.
			const isSingleVhost =
				!definitions.vhosts &&
				[
					...(definitions.queues ?? []),
					...(definitions.exchanges ?? []),
					...(definitions.policies ?? []),
				].every(x => x.vhost === undefined)
			const vhostSelect = isSingleVhost
				? h(
						'select',
						{ 'aria-label': 'Virtual host' },
						session.vhosts.map(v => h('option', { value: v }, v)),
					)
				: null
			const pruneBox = h('input', { type: 'checkbox' })
			const options = () => [
				vhostSelect && h('p', 'Virtual host ', vhostSelect),
				h('p', h('label', pruneBox, ' Prune policies, schedules and bindings that are not in the file')),
			]
			/** @param {string} [notice] */
			const preview = async notice => {
				const path = vhostSelect ? apiPath`definitions/${vhostSelect.value}` : 'definitions'
				const prunes = pruneBox.checked
				/** @returns {Promise<ImportPlan>} */
				const loadPlan = () => request('POST', path + `?dry_run=true&prune=${prunes}`, contents)
				const plan = await loadPlan()
				if (prunes !== pruneBox.checked) return // a later preview is on its way
				const removed = plan.impact.reduce((sum, i) => sum + removedBy(i), 0)
				const omitted = plan.more ?? 0
				const pruned = (plan.pruned?.length ?? 0) + (plan.more_pruned ?? 0)
				const n = plan.new.length + plan.changed.length + omitted + pruned
				const skipped = plan.skipped ?? 0
				const warnings = plan.unknown.length + (plan.more_unknown ?? 0) - skipped
				const seen = plan.impact.reduce((sum, i) => sum + seenIn(i), 0)
				const startBox = h('input', { type: 'checkbox' })
				const errorText = h('p.error', { role: 'alert' }, plan.prune_refused ?? notice)
				const importButton = h(
					removed || pruned ? 'button.primary.danger' : 'button.primary',
					{
						disabled: !n || !!plan.prune_refused,
						onclick: async () => {
							importButton.disabled = true
							try {
								if (planKey(await loadPlan()) !== planKey(plan))
									return await preview(
										'Nothing was imported, because the preview was out of date. Check it again.',
									)
								const pauses = !startBox.checked
								const query = `?pause_remote_links=${pauses}&prune=${prunes}&report=true`
								const report = await requestSeen(seen, 'POST', path + query, contents)
								await refreshSession()
								showOutcome(result, report?.warnings ?? [], n, pauses ? plan.remote_links.length : 0)
							} catch (err) {
								importButton.disabled = false
								setChildren(errorText, /** @type {Error} */ (err).message)
							}
						},
					},
					n
						? `Import ${pluralize(n, 'change')}${removed ? ` and remove ${pluralize(removed, 'message')}` : ''}`
						: 'Nothing to import',
				)
				setChildren(
					result,
					options(),
					h(
						'p',
						h(
							'b',
							`${formatCount(plan.new.length)} new, ${formatCount(plan.changed.length)} changed, ` +
								`${formatCount(plan.same)} unchanged` +
								(prunes ? `, ${formatCount(pruned)} pruned` : '') +
								(skipped ? `, ${formatCount(skipped)} skipped` : '') +
								(warnings ? `, ${pluralize(warnings, 'warning')}` : '') +
								'.',
						),
						prunes ? ' Queues and exchanges are kept.' : ' Definitions that are not in the file are kept.',
					),
					h(
						'ul.changes',
						warningItems(plan.unknown),
						!!plan.more_unknown && h('li', `and ${pluralize(plan.more_unknown, 'more warning')}`),
						changeItems('-', plan.pruned ?? []),
						!!plan.more_pruned && h('li', `and ${formatCount(plan.more_pruned)} more to prune`),
						changeItems('~', plan.changed),
						changeItems('+', plan.new),
						omitted > 0 && h('li', `and ${formatCount(omitted)} more`),
						changeItems('=', plan.kept ?? []),
						!!plan.more_kept && h('li', `and ${formatCount(plan.more_kept)} more to keep`),
					),
					plan.impact.map(i =>
						h(
							'div.impact',
							h('p', h('b', `The policies change ${pluralize(i.queues, 'queue')} in ${i.vhost}.`)),
							describeImpact(i),
						),
					),
					plan.remote_links.length > 0 && describeRemoteLinks(plan.remote_links, startBox),
					errorText,
					importButton,
				)
			}
			const tryPreview = () =>
				preview().catch(err =>
					setChildren(
						result,
						options(),
						h('p.error', `${selectedFile.name} cannot be imported: ${err.message}`),
					),
				)
			vhostSelect?.addEventListener('change', tryPreview)
			pruneBox.addEventListener('change', () => tryPreview().then(() => pruneBox.focus()))
			await tryPreview()
		},
	})
	body.append(
		pageHeader(
			'Definitions',
			'Users, virtual hosts, queues, exchanges, bindings and policies in RabbitMQ’s JSON format. Messages ' +
				'are not included.',
		),
		h(
			'section.box.settings.panel',
			h('h2', 'Export'),
			h('p.tools', vhost, h('button', { onclick: exportDefinitions }, 'Download definitions')),
		),
		h(
			'section.box.settings.panel',
			h('h2', 'Import'),
			h('p', h('label', { for: 'definitions-file' }, 'Choose a definitions file to preview its changes.')),
			file,
			result,
		),
	)
}
