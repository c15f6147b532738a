// Form fields with a label, help text and validation error.
import { h, setAttr, setChildren } from './dom.js'
import { formatCount } from './format.js'
import { parseJson } from './json.js'

/**
 * name is the field's name in the API; an API error that names the field is shown beside it. key is shown below the
 * label. An advanced field is collapsed under "Advanced settings". min and max limit a number, which can be negative
 * only if min is. hint returns the help text for the current value.
 * @typedef {{
 *   name: string,
 *   label: string,
 *   key?: string,
 *   kind?: 'text' | 'number' | 'password' | 'select' | 'choice' | 'check' | 'area' | 'time',
 *   value?: any,
 *   help?: string,
 *   placeholder?: string,
 *   options?: (string | [string, string])[],
 *   required?: boolean,
 *   unit?: string,
 *   suggestions?: string[],
 *   code?: boolean,
 *   advanced?: boolean,
 *   rows?: number,
 *   min?: number,
 *   max?: number,
 *   hint?: (value: string) => string,
 * }} FieldSpec
 */
/**
 * @typedef {{
 *   name: string,
 *   element: HTMLElement,
 *   get: () => any,
 *   set: (v: any) => void,
 *   problem: () => string,
 *   setError: (text: string) => void,
 *   help: (text: string | Node) => void,
 *   show: (visible: boolean) => void,
 *   focus: () => void,
 * }} Field
 */

let lastId = 0

/**
 * Creates a radio group that is styled as a segmented control.
 * @param {string} label
 * @param {[string, string][]} options
 * @param {string} [value]
 * @param {(value: string) => void} [onChange]
 */
export function radioGroup(label, options, value = options[0][0], onChange) {
	const group = `choice-${++lastId}`
	return h(
		'span.choice',
		{ role: 'radiogroup', 'aria-label': label },
		options.map(([v, text]) =>
			h(
				'label',
				h('input', {
					type: 'radio',
					name: group,
					value: v,
					checked: v === value,
					onchange: () => onChange?.(v),
				}),
				h('span', text),
			),
		),
	)
}

/** A field with one of these units also accepts a duration or a size, which the node converts and validates. */
const unitExamples = /** @type {Record<string, string>} */ ({ ms: '90s or 7d', s: '90s or 5m', bytes: '500MB or 1GiB' })

/**
 * Returns what is wrong with the text of a number field, or "". It refuses separators, because 100.000 and 100,000 mean
 * different numbers in different countries.
 * @param {string} text
 * @param {{min?: number, max?: number, unit?: string}} range
 */
export function numberProblem(text, { min = 0, max = Infinity, unit = '' }) {
	if (text === '') return ''
	if (unitExamples[unit] && /\.\d{3} ?[a-z]/i.test(text)) return 'Omit the thousands separator, or use a smaller unit.'
	if (unitExamples[unit] && !/^-?\d+$/.test(text))
		return /^[P\d][\w. ]*[a-z]$/i.test(text) ? '' : `Enter digits only, or a value such as ${unitExamples[unit]}.`
	if (!/^-?\d+$/.test(text)) return 'Enter a whole number in digits only, without separators or units.'
	if (min >= 0 && text[0] === '-') return 'The number must not be negative.'
	if (+text < min) return `The minimum is ${formatCount(min)}.`
	if (+text > max) return `The maximum is ${formatCount(max)}.`
	return BigInt.asIntN(64, BigInt(text)) === BigInt(text) ? '' : 'The number is too large.'
}

/**
 * @param {FieldSpec} spec
 * @returns {Field}
 */
export function createField(spec) {
	const id = `field-${++lastId}`
	const options = (spec.options ?? []).map(o =>
		typeof o === 'string' ? /** @type {[string, string]} */ ([o, o]) : o,
	)
	const help = h('small', { id: id + '-help' }, spec.help)
	const errorText = h('p.error', { id: id + '-error' })
	const commonProps = { id, name: spec.name, required: spec.required, 'aria-describedby': `${id}-help ${id}-error` }
	/** @type {any} */
	let input
	/** @type {HTMLElement} */
	let control
	// Other fields can refer to an object that a client has named with a space, so they only point it out.
	const isNewName = spec.name === 'name' && spec.required
	const hasStraySpace = () => (spec.kind ?? 'text') === 'text' && input.value !== input.value.trim()
	const spaceNote = h('small', { hidden: true }, 'The space at the beginning or end is part of the value.')
	const showHint = () => {
		spaceNote.hidden = isNewName || !hasStraySpace()
		if (spec.hint) setChildren(help, spec.hint(input.value))
	}
	// The initial value comes from the node, so it is accepted even if it is out of range.
	const problem = () => {
		if (input.value === String(spec.value)) return ''
		if (spec.kind === 'number') return numberProblem(input.value.trim(), spec)
		return isNewName && hasStraySpace() ? 'A name must not begin or end with a space.' : ''
	}
	let get = () => input.value
	let set = (/** @type {any} */ v) => {
		input.value = String(v ?? '')
		showHint()
	}
	switch (spec.kind) {
		case 'select':
			control = input = h(
				'select',
				commonProps,
				options.map(([value, text]) => h('option', { value }, text)),
			)
			break
		case 'area':
			control = input = h('textarea', {
				...commonProps,
				rows: spec.rows ?? 8,
				spellcheck: 'false',
				placeholder: spec.placeholder,
			})
			break
		case 'check':
			input = h('input', { ...commonProps, type: 'checkbox' })
			control = h('label.check', input, spec.label)
			get = () => input.checked
			set = v => {
				input.checked = !!v
			}
			break
		case 'choice': {
			control = input = radioGroup(spec.label, options)
			get = () => /** @type {HTMLInputElement | null} */ (control.querySelector('input:checked'))?.value ?? ''
			set = v => {
				for (const r of control.querySelectorAll('input')) r.checked = r.value === v
			}
			break
		}
		default:
			input = h('input', {
				...commonProps,
				type: spec.kind === 'password' ? 'password' : spec.kind === 'time' ? 'datetime-local' : 'text',
				step: spec.kind === 'time' && 1,
				// The numeric keyboard of a phone has neither a minus sign nor letters.
				inputmode:
					spec.kind === 'number' && (spec.min ?? 0) >= 0 && !unitExamples[spec.unit ?? ''] ? 'numeric' : null,
				placeholder: spec.placeholder,
				autocomplete: spec.kind === 'password' ? 'new-password' : 'off',
				spellcheck: 'false',
				list: spec.suggestions && id + '-list',
			})
			if (spec.kind === 'number')
				get = () => {
					const text = input.value.trim()
					return /^-?\d+$/.test(text) ? parseJson(String(BigInt(text))) : text || undefined
				}
			if (spec.code) input.classList.add('code')
			control =
				spec.unit || spec.suggestions
					? h(
							spec.unit ? 'span.with-unit' : 'span',
							input,
							spec.unit,
							spec.suggestions &&
								h(
									'datalist',
									{ id: id + '-list' },
									spec.suggestions.map(value => h('option', { value })),
								),
						)
					: input
	}
	const key = spec.key && h('small.code', spec.key)
	const element = h(
		'div.field',
		spec.kind === 'check' ? h('span', key) : h('label', { for: id }, spec.label, key),
		h('div', control, help, spaceNote, errorText),
	)
	input.addEventListener('input', () => {
		setError(problem())
		showHint()
	})
	const setError = (/** @type {string} */ text) => {
		setChildren(errorText, text)
		setAttr(input, 'aria-invalid', text ? 'true' : null)
	}
	set(spec.value ?? (spec.kind === 'choice' ? options[0][0] : spec.kind === 'select' ? options[0]?.[0] : ''))
	return {
		name: spec.name,
		element,
		get,
		set,
		problem,
		setError,
		help: text => setChildren(help, text),
		show: visible => {
			element.hidden = !visible
		},
		focus: () =>
			(spec.kind === 'choice'
				? /** @type {HTMLElement} */ (control.querySelector('input:checked') ?? control.querySelector('input'))
				: input
			).focus(),
	}
}

/**
 * Creates a group of fields that can be looked up by name.
 * @param {FieldSpec[]} specs
 */
export function createForm(specs) {
	const all = specs.map(createField)
	const byName = Object.fromEntries(all.map(f => [f.name, f]))
	const advanced = all.filter((_, i) => specs[i].advanced)
	const advancedSection = advanced.length
		? h(
				'details',
				h('summary', 'Advanced settings'),
				advanced.map(f => f.element),
			)
		: null
	return {
		byName,
		element: h(
			'div.fields',
			all.filter(f => !advanced.includes(f)).map(f => f.element),
			advancedSection,
		),
		/** Returns the first visible field whose input is invalid. */
		invalidField: () => all.find(f => !f.element.hidden && f.problem()),
		values: () => Object.fromEntries(all.map(f => [f.name, f.get()])),
		/**
		 * Shows an error at the named field. It returns false if the form has no such field.
		 * @param {string} name
		 * @param {string} text
		 */
		showFieldError(name, text) {
			const f = byName[name] ?? all.find(f => name.endsWith('.' + f.name))
			if (!f) return false
			if (advancedSection && advanced.includes(f)) advancedSection.open = true
			f.setError(text)
			f.focus()
			return true
		},
		clearErrors() {
			for (const f of all) f.setError('')
		},
	}
}
