// The dialogs that add, edit and delete a policy. Each shows the effect on queues and messages first.
import { apiPath, get, request } from '../api.js'
import { argumentField, filledValues, loadArguments } from '../arguments.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { formatCount, pluralize } from '../format.js'
import { isSameJson, parseJson } from '../json.js'
import { notify } from '../notifications.js'
import { requestSeen } from '../seen.js'
import { isAdmin, session } from '../session.js'
import { defaultVhost } from './add-queue.js'
import { changeList, checkUnchanged } from './changes.js'
import { formatPairs, pairsHelp, withPairs } from './pairs.js'
import { describeImpact, describeTakeover, impactKey, isIrreversible, removedBy, seenIn } from './policy-impact.js'

/** @typedef {import('../arguments.js').Argument & {policy: string}} PolicyKey */
/** @typedef {{vhost: string, name: string, operator?: boolean}} PolicyName */
/** @typedef {{pattern: string, 'apply-to': string, priority: number, definition: Record<string, any>}} PolicyBody */
/** @typedef {PolicyName & PolicyBody} Policy */

/** The keys that are shown outside "Advanced settings". */
const basicKeys = [
	'max-length',
	'overflow',
	'message-ttl',
	'delivery-limit',
	'dead-letter-exchange',
	'dead-letter-routing-key',
]

/** The keys that place and replicate queues. They have no queue argument of the same meaning. */
const replicaKeys = /** @type {PolicyKey[]} */ (
	[
		{
			policy: 'target-group-size',
			kind: 'count',
			text: 'Number of replicas of a quorum queue. A policy with this key matches no other queue type.',
		},
		{
			policy: 'ha-mode',
			kind: 'choice',
			choices: ['exactly', 'all', 'nodes'],
			text: 'Replicates classic queues. A policy with this key matches no other queue type.',
		},
		{
			policy: 'ha-params',
			kind: 'text',
			text: 'For exactly: the number of replicas. For nodes: node names, separated by commas.',
		},
		{
			policy: 'queue-leader-locator',
			kind: 'choice',
			choices: ['client-local', 'balanced'],
			text: 'Selects the node on which a new quorum queue or stream starts.',
		},
	].map(k => ({ ...k, name: k.policy, for: 'queue', types: /** @type {string[]} */ ([]) }))
)

/** The keys of a stream's archive and export, which only a policy can set. */
const archiveKeys = /** @type {PolicyKey[]} */ (
	[
		{
			policy: 'archive',
			kind: 'text',
			text: "Object store that receives the stream's old messages, which stay readable.",
		},
		{
			policy: 'export',
			kind: 'text',
			text: "Object store that receives the stream's messages as gzip JSON Lines files.",
		},
		{
			policy: 'local-max-age',
			kind: 'age',
			text: 'How long archived messages also stay on the local disk, such as 6h. Default: 1D.',
		},
		{
			policy: 'local-max-length-bytes',
			kind: 'octets',
			least: 0,
			text: 'Size in bytes beyond which archived messages are removed from the local disk.',
		},
		{
			policy: 'archive-overflow',
			kind: 'choice',
			choices: ['drop-head', 'reject-publish'],
			text: 'What a full stream does while a store lacks its oldest messages. Default: reject-publish for the export, drop-head for the archive.',
		},
	].map(k => ({ ...k, name: k.policy, for: 'queue', types: ['stream'] }))
)

/** The keys that federate exchanges and queues. They apply to both. */
const federationKeys = /** @type {PolicyKey[]} */ (
	[
		{ policy: 'federation-upstream', text: 'Name of the upstream to federate from.' },
		{ policy: 'federation-upstream-set', text: 'Name of a set of upstreams. The set "all" has every upstream.' },
		{ policy: 'federation-upstream-pattern', text: 'Regular expression for the names of upstreams.' },
	].map(k => ({ ...k, name: k.policy, kind: 'text', for: 'queue', types: /** @type {string[]} */ ([]) }))
)

/**
 * Reports whether a change may remove the federation links of exchanges, which deletes their backlog.
 * @param {PolicyBody | undefined} before
 * @param {PolicyBody | undefined} after
 */
function mayEndFederation(before, after) {
	const selection = (/** @type {PolicyBody} */ p) => [
		p.pattern,
		p['apply-to'],
		federationKeys.map(k => p.definition[k.policy]),
	]
	return (
		!!before &&
		['exchanges', 'all'].includes(before['apply-to']) &&
		federationKeys.some(k => k.policy in before.definition) &&
		(!after || after.priority < before.priority || !isSameJson(selection(before), selection(after)))
	)
}

const applyToOptions = /** @type {[string, string][]} */ ([
	['queues', 'Queues'],
	['exchanges', 'Exchanges'],
	['all', 'Both'],
])

/** @returns {PolicyBody} */
const bodyOf = (/** @type {PolicyBody} */ p) => ({
	pattern: p.pattern,
	'apply-to': p['apply-to'],
	priority: p.priority,
	definition: Object.fromEntries(Object.entries(p.definition).sort(([a], [b]) => (a < b ? -1 : 1))),
})
const flatten = (/** @type {PolicyBody} */ { definition, ...rest }) => ({ ...rest, ...definition })

/**
 * @param {PolicyName} p
 * @returns {import('./changes.js').Setting}
 */
function policySetting(p) {
	const list = (p.operator ? 'operator-policies' : 'policies') + apiPath`/${p.vhost}`
	return {
		description: `the ${p.operator ? 'operator ' : ''}policy ${p.name}`,
		async read(signal) {
			const found = (await get(list, { signal })).find((/** @type {Policy} */ o) => o.name === p.name)
			return found && bodyOf(found)
		},
		write: (body, seen = 0) => requestSeen(seen, body ? 'PUT' : 'DELETE', list + apiPath`/${p.name}`, body),
	}
}

/**
 * @param {PolicyName} p
 * @param {PolicyBody | undefined} body undefined deletes the policy
 * @param {AbortSignal} [signal]
 * @returns {Promise<import('./policy-impact.js').Impact>}
 */
const loadImpact = (p, body, signal) =>
	request(
		'POST',
		apiPath`leveret/policies/${p.vhost}/impact`,
		{ changes: [{ name: p.name, operator: !!p.operator, ...(body ?? { delete: true }) }] },
		{ signal },
	)

/**
 * Asks the node what an ordinary policy would match. It returns the counts for the button, and a sentence.
 * @param {PolicyName} p
 * @param {PolicyBody} body
 * @param {AbortSignal} signal
 */
async function describeMatches(p, body, signal) {
	const { queues, exchanges, names, replaces } = await request(
		'POST',
		apiPath`leveret/policies/${p.vhost}/preview`,
		{ ...body, name: p.name },
		{ signal },
	)
	const matches = [queues && pluralize(queues, 'queue'), exchanges && pluralize(exchanges, 'exchange')]
		.filter(Boolean)
		.join(' and ')
	if (!matches)
		return ['', 'Matches no existing queue or exchange. The policy will apply to matching ones declared later.']
	return [
		matches,
		[
			`Matches ${matches}: ${names.slice(0, 3).join(', ')}${queues + exchanges > 3 ? ' …' : '.'}`,
			...replaces.map(
				(/** @type {any} */ r) =>
					`Replaces policy ${r.name} (priority ${r.priority}) on ${formatCount(r.count)} of them.`,
			),
		].join(' '),
	]
}

/**
 * Reviews saving or deleting a policy.
 * @param {PolicyName} p
 * @param {PolicyBody | undefined} initial the policy as the dialog found it
 * @param {PolicyBody | undefined} body undefined deletes the policy
 * @param {AbortSignal} signal
 * @returns {Promise<import('../dialog.js').Review>}
 */
async function reviewPolicy(p, initial, body, signal) {
	const setting = policySetting(p)
	const [current, impact, [matches, description]] = await Promise.all([
		setting.read(signal),
		loadImpact(p, body, signal),
		body && !p.operator ? describeMatches(p, body, signal) : [],
	])
	const replaces = !!body && !!current && !isSameJson(current, initial)
	const removed = removedBy(impact)
	const endsFederation = mayEndFederation(current, body)
	const verb = !body ? 'Delete' : replaces ? 'Replace' : 'Save'
	return {
		content: [
			replaces && [
				h('p', h('b', `This replaces ${setting.description}.`)),
				changeList(flatten(current), flatten(body)),
			],
			describeImpact(impact),
			endsFederation &&
				h(
					'p',
					'An exchange that is no longer federated does not receive its backlog.',
					' The messages stay in an internal queue on the upstream broker.',
				),
			h('p', description ?? `Changes the settings of ${pluralize(impact.queues, 'queue')}.`),
			!!p.name && describeTakeover(impact, p),
		],
		confirm: removed
			? `${verb} and remove ${pluralize(removed, 'message')}`
			: matches && !replaces
				? `Save for ${matches}`
				: verb + (verb === 'Save' ? '' : ' policy'),
		danger: !body || replaces || endsFederation || seenIn(impact) > 0 || impact.uncounted > 0,
		key: (replaces ? JSON.stringify(current) : '') + impactKey(impact) + (endsFederation ? 'federation' : ''),
		data: { current, impact },
	}
}

/**
 * Applies a reviewed change. It offers Undo only if restoring the policy reverses all effects.
 * @param {PolicyName} p
 * @param {PolicyBody | undefined} body
 * @param {import('../dialog.js').Review} review
 * @param {import('../dialog.js').Review} shown the review that the user agreed to
 * @param {() => void} onChange
 */
async function applyPolicy(p, body, { data: { current, impact } }, shown, onChange) {
	const setting = policySetting(p)
	await setting.write(body, shown.data ? seenIn(shown.data.impact) : 0)
	const undo = async () => {
		await checkUnchanged(setting, body)
		// Queues may have grown beyond the old limits in the meantime.
		const reverse = await loadImpact(p, current)
		if (seenIn(reverse) || reverse.uncounted)
			return confirmChange(`Undo the change of ${p.name}?`, p, body, current, onChange)
		await setting.write(current)
		onChange()
	}
	const canUndo = !isIrreversible(impact) && !mayEndFederation(current, body)
	notify(`${body ? 'Saved' : 'Deleted'} ${p.name}.`, { undo: canUndo ? undo : undefined })
	onChange()
}

/**
 * @param {string} title
 * @param {PolicyName} p
 * @param {PolicyBody | undefined} initial
 * @param {PolicyBody | undefined} body
 * @param {() => void} onChange
 * @returns {Promise<boolean>}
 */
const confirmChange = (title, p, initial, body, onChange) =>
	showDialog({
		title,
		danger: true,
		confirm: body ? 'Save' : 'Delete policy',
		body: changeList(initial?.definition ?? {}, body?.definition ?? {}),
		review: (_, signal) => reviewPolicy(p, initial, body, signal),
		onSubmit: (_, __, review, shown) => applyPolicy(p, body, review, shown, onChange),
	})

/**
 * @param {Policy} p
 * @param {() => void} onChange
 */
export const confirmDeletePolicy = (p, onChange) =>
	confirmChange(`Delete ${p.name}?`, p, bodyOf(p), undefined, onChange)

/**
 * Converts the text of the field ha-params to the type that ha-mode requires.
 * @param {string} mode
 * @param {string} text
 */
const parseMirrorParams = (mode, text) =>
	mode === 'nodes' ? text.split(/[\s,]+/).filter(Boolean) : /^[1-9]\d*$/.test(text.trim()) ? parseJson(text) : text

/**
 * @param {Policy | null} old
 * @param {PolicyKey[]} keys
 * @param {Partial<Policy>} preset
 * @returns {import('../form.js').FieldSpec[]}
 */
function policyFields(old, keys, preset) {
	const start = old ?? preset
	const d = start.definition ?? {}
	const applyTo = start['apply-to'] ?? 'queues'
	const shownKeys = [...federationKeys.map(k => k.policy).filter(key => key in d), ...basicKeys]
	const isListed = applyToOptions.some(([k]) => k === applyTo)
	const spec = (/** @type {PolicyKey} */ a) => ({
		...argumentField(a, a.policy, Array.isArray(d[a.policy]) ? d[a.policy].join(', ') : d[a.policy]),
		advanced: !shownKeys.includes(a.policy),
	})
	const others = Object.entries(d).filter(([key]) => !keys.some(a => a.policy === key))
	return [
		{ name: 'name', label: 'Name', required: true, value: start.name },
		{
			name: 'vhost',
			label: 'Virtual host',
			kind: 'select',
			options: session.vhosts,
			value: start.vhost ?? defaultVhost(),
		},
		{
			name: 'pattern',
			label: 'Pattern (regex)',
			required: !old,
			value: old?.pattern,
			code: true,
			placeholder: '^tenant-',
		},
		{
			name: 'apply-to',
			label: 'Apply to',
			kind: 'choice',
			options: isListed ? applyToOptions : [...applyToOptions, [applyTo, applyTo.replaceAll('_', ' ')]],
			value: applyTo,
		},
		{
			name: 'priority',
			label: 'Priority',
			kind: 'number',
			min: -Infinity,
			value: old?.priority ?? 0,
			help: 'If several policies match, only the one with the highest priority applies.',
		},
		...shownKeys.flatMap(key => keys.filter(a => a.policy === key)).map(spec),
		...keys.filter(a => !shownKeys.includes(a.policy)).map(spec),
		{
			name: 'otherKeys',
			label: 'Other keys',
			kind: 'area',
			rows: 3,
			placeholder: 'name = value',
			help: pairsHelp,
			advanced: true,
			value: formatPairs(Object.fromEntries(others)),
		},
		{
			name: 'operator',
			label: 'Operator policy (sets limits that users cannot raise)',
			kind: 'check',
			value: old?.operator,
		},
	]
}

/**
 * @param {Policy | null} old
 * @param {() => void} onChange
 * @param {Partial<Policy>} [preset] the initial values of a new policy
 */
export async function showPolicyDialog(old, onChange, preset = {}) {
	const described = /** @type {PolicyKey[]} */ ((await loadArguments()).filter(a => a.policy))
	const keys = [
		...replicaKeys.filter(k => !described.some(a => a.policy === k.policy)),
		...described,
		...archiveKeys,
		...federationKeys,
	]
	const names = keys.map(a => a.policy)
	let initial = /** @type {Record<string, any>} */ ({})
	/** @returns {[PolicyName, PolicyBody]} */
	const toPolicy = (/** @type {Record<string, any>} */ v) => {
		const definition = filledValues(v, names)
		if (definition['ha-params']) definition['ha-params'] = parseMirrorParams(v['ha-mode'], v['ha-params'])
		// An untouched field keeps the stored value, even one that it cannot show, such as "" or false.
		for (const [key, value] of Object.entries(old?.definition ?? {}))
			if (names.includes(key) && isSameJson(v[key], initial[key])) definition[key] = value
		return [
			old ?? { vhost: v.vhost, name: v.name, operator: v.operator },
			bodyOf({
				pattern: old && v.pattern === initial.pattern ? old.pattern : v.pattern,
				'apply-to': v['apply-to'],
				priority: v.priority ?? 0,
				definition: withPairs(definition, v.otherKeys, 'otherKeys'),
			}),
		]
	}
	await showDialog({
		title: old ? `Edit ${old.name}` : 'Add policy',
		confirm: 'Save',
		wide: true,
		fields: policyFields(old, keys, preset),
		onOpen(f) {
			initial = f.values()
			f.byName.name.show(!old)
			f.byName.vhost.show(!old && session.vhosts.length > 1)
			f.byName.operator.show(!old && isAdmin())
			const syncFields = () => {
				const v = f.values()
				const filled = filledValues(v, names) // these are saved, so they must stay visible
				const applies = (/** @type {PolicyKey} */ a) =>
					federationKeys.includes(a) ||
					v['apply-to'] === 'all' ||
					(v['apply-to'] === 'exchanges') === (a.for === 'exchange')
				for (const a of keys) if (applies(a) || !(a.policy in filled)) f.byName[a.policy].show(applies(a))
			}
			f.element.addEventListener('input', syncFields)
			syncFields()
		},
		async review(v, signal) {
			const [p, body] = toPolicy(v)
			return old || body.pattern ? reviewPolicy(p, old ? bodyOf(old) : undefined, body, signal) : {}
		},
		onSubmit: (v, _, review, shown) => applyPolicy(...toPolicy(v), review, shown, onChange),
	})
}
