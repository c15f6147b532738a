// Form fields for queue and exchange arguments and for policy keys. The node supplies the list of arguments.
import { get } from './api.js'
import { settingLabels } from './settings.js'

/**
 * effect is false if the argument is accepted but ignored.
 * @typedef {{
 *   name: string,
 *   policy?: string,
 *   types: string[],
 *   for: 'queue' | 'exchange',
 *   kind: 'count' | 'duration' | 'octets' | 'age' | 'text' | 'flag' | 'choice',
 *   choices?: string[],
 *   least?: number | null,
 *   most?: number | null,
 *   effect?: boolean,
 *   text: string,
 * }} Argument
 */
/** @typedef {import('./form.js').FieldSpec} Spec */

/** The default values of choice arguments, by policy key. */
const defaults = /** @type {Record<string, string>} */ ({
	overflow: 'drop-head',
	'dead-letter-strategy': 'park',
	'delayed-retry-type': 'all',
	'group-mode': 'ordered',
})

/** @type {Partial<Spec>} */
const selectorField = {
	code: true,
	suggestions: ['header:', 'routing-key', 'message-id', 'correlation-id', 'type', 'app-id', 'group-id', 'user-id'],
}

/** What the node's list of arguments does not say about a field, by policy key. */
const fieldsByKey = /** @type {Record<string, Partial<Spec>>} */ ({
	'schedule-header': { code: true },
	'max-in-flight': { unit: 'messages' },
	'delivery-rate': { unit: 'per period' },
	'delivery-rate-period': { placeholder: '1000' },
	'delivery-burst': { unit: 'messages' },
	'group-by': selectorField,
	'group-max-in-flight': { unit: 'messages' },
	'group-rate': { unit: 'per period' },
	'group-rate-period': { placeholder: '1000' },
	'group-burst': { unit: 'messages' },
	'group-max-length': { unit: 'messages' },
	'id-by': selectorField,
})

/** Help for the arguments that place a queue and its replicas in a cluster. */
const placementHelp = /** @type {Record<string, string>} */ ({
	'x-quorum-initial-group-size': 'Number of replicas in a cluster. Default: 3, unless the node sets another.',
	'x-queue-leader-locator': 'Selects the node on which the queue starts.',
	'x-queue-master-locator': 'Selects the node that hosts the queue.',
})

/** @type {Promise<Argument[]> | null} */
let cachedArguments = null

/**
 * Returns the arguments that have an effect on this node. The result is cached.
 * @returns {Promise<Argument[]>}
 */
export const loadArguments = () =>
	(cachedArguments ??= get('leveret/arguments')
		.then((/** @type {Argument[]} */ all) =>
			all.flatMap(a => (a.effect ? a : placementHelp[a.name] ? { ...a, text: placementHelp[a.name] } : [])),
		)
		.catch(err => {
			cachedArguments = null
			throw err
		}))

const fieldsByKind = /** @type {Record<Argument['kind'], Partial<Spec>>} */ ({
	count: { kind: 'number' },
	duration: { kind: 'number', unit: 'ms' },
	octets: { kind: 'number', unit: 'bytes' },
	age: { placeholder: '7D' },
	text: {},
	flag: { kind: 'check' },
	choice: { kind: 'select' },
})

/**
 * @param {Argument} a
 * @param {string} name the field's name, as it appears in API errors
 * @param {any} [value]
 * @returns {Spec}
 */
export function argumentField(a, name, value) {
	const key = a.policy ?? a.name.replace(/^x-/, '')
	const label = key.replaceAll('-', ' ')
	return {
		name,
		key: name,
		value,
		label: settingLabels[key] ?? label[0].toUpperCase() + label.slice(1),
		help: a.text,
		min: key === 'delivery-limit' ? -1 : (a.least ?? undefined), // -1 means no limit
		max: a.most ?? undefined,
		...fieldsByKind[a.kind],
		...fieldsByKey[key],
		...(a.kind === 'choice'
			? {
					options: [
						['', defaults[key] ? `${defaults[key]} (default)` : 'not set'],
						...(a.choices ?? []).map(c => /** @type {[string, string]} */ ([c, c])),
					],
				}
			: {}),
	}
}

/**
 * Returns the named values that the user has filled in.
 * @param {Record<string, any>} values
 * @param {string[]} names
 */
export const filledValues = (values, names) =>
	Object.fromEntries(
		names.filter(n => values[n] !== undefined && values[n] !== '' && values[n] !== false).map(n => [n, values[n]]),
	)
