// Modal confirmations and forms. A dialog keeps the user's input until the node has accepted it.
import { ApiError } from './api.js'
import { h, setChildren } from './dom.js'
import { createForm } from './form.js'
import { isReachable } from './live.js'

/** @typedef {ReturnType<typeof createForm>} Form */
/**
 * What submitting a form would do. content is shown above the buttons, confirm and danger change the submit button, and
 * blocked disables it. key identifies consequences that the user must see first: a submit that finds another key than
 * the one on screen only shows the review. data is for onSubmit.
 * @typedef {{
 *   content?: import('./dom.js').Child,
 *   confirm?: string,
 *   danger?: boolean,
 *   blocked?: boolean,
 *   key?: string,
 *   data?: any,
 * }} Review
 */
/**
 * confirm labels the submit button, and cancelLabel the cancel button where "Cancel" would be ambiguous. confirmText is
 * a text that the user must type first. onSubmit may return false to keep the dialog open. A dangerous submit button
 * never has the initial focus. review runs when the dialog opens, after each edit, and again before onSubmit, which
 * gets that result and the review that was on screen.
 * @typedef {{
 *   title: string,
 *   body?: any,
 *   fields?: import('./form.js').FieldSpec[],
 *   confirm: string,
 *   cancelLabel?: string,
 *   danger?: boolean,
 *   confirmText?: string,
 *   footer?: any,
 *   wide?: boolean,
 *   onOpen?: (f: Form, d: DialogHandle) => void,
 *   review?: (values: Record<string, any>, signal: AbortSignal, f: Form) => Promise<Review>,
 *   onSubmit: (values: Record<string, any>, d: DialogHandle, review: Review, shown: Review) => any,
 * }} DialogOptions
 */
/**
 * @typedef {{
 *   setStatus: (...children: any[]) => void,
 *   confirm: (label: string, enabled?: boolean, danger?: boolean) => void,
 *   close: () => void,
 *   signal: AbortSignal,
 * }} DialogHandle
 */

/**
 * Keeps the review of a dialog up to date while the user edits. It returns the function to call before a submit, which
 * resolves to the current review and the one that it replaces, or to null if the user must see the current one first.
 * @param {DialogOptions} options
 * @param {Form} form
 * @param {DialogHandle} d
 * @returns {(values: Record<string, any>) => Promise<[Review, Review] | null>}
 */
function startReviews({ review, confirm }, form, d) {
	if (!review) return async () => [{}, {}]
	let pending = new AbortController()
	let shown = /** @type {Review} */ ({})
	const show = (/** @type {Review} */ r) => {
		shown = r
		d.setStatus(r.content)
		d.confirm(r.confirm ?? confirm, !r.blocked, r.danger)
	}
	const restart = () => {
		pending.abort()
		pending = new AbortController()
		return AbortSignal.any([pending.signal, d.signal])
	}
	const update = async (/** @type {number} */ delay) => {
		const signal = restart()
		if (form.invalidField()) return show({})
		show({ content: shown.content && 'Checking…' })
		await new Promise(done => setTimeout(done, delay))
		if (signal.aborted) return
		const r = await review(form.values(), signal, form).catch(err => ({ content: h('p.error', err.message) }))
		if (!signal.aborted) show(r)
	}
	form.element.addEventListener('input', () => update(200))
	update(0)
	return async values => {
		const seen = shown
		const signal = restart()
		const r = await review(values, signal, form).catch(err => {
			if (signal.aborted) return null // the user has edited the form, or closed it
			show({})
			throw err
		})
		if (!r || signal.aborted) return null
		show(r)
		return r.blocked || (r.key && r.key !== seen.key) ? null : [r, seen]
	}
}

/**
 * Opens a dialog. The promise resolves to true if the dialog was submitted, and to false if it was cancelled.
 * @param {DialogOptions} options
 * @returns {Promise<boolean>}
 */
export function showDialog(options) {
	return new Promise(resolve => {
		const opener = document.activeElement
		const controller = new AbortController()
		const form = createForm(options.fields ?? [])
		const confirmInput =
			options.confirmText === undefined
				? null
				: h('input', {
						id: 'confirm-text',
						autocomplete: 'off',
						spellcheck: 'false',
						'aria-label': 'Confirmation',
					})
		const status = h('div.result', { role: 'status', tabindex: 0 })
		const errorText = h('p.error', { role: 'alert' })
		const button = h('button.primary', { type: 'submit' }, options.confirm)
		if (options.danger) button.classList.add('danger')
		// The second half of a double click must not confirm a review or a dialog that the first half has opened.
		if (options.review || options.danger) button.addEventListener('click', e => e.detail > 1 && e.preventDefault())
		let enabled = true
		let isSubmitting = false
		const updateButton = () => {
			button.disabled = isSubmitting || !enabled || (!!confirmInput && confirmInput.value !== options.confirmText)
		}
		const cancel = h('button', { type: 'button', onclick: () => close(false) }, options.cancelLabel ?? 'Cancel')
		const end = h('div.dialog-end', status, errorText, h('footer', options.footer, h('span.gap'), cancel, button))
		const formElement = h(
			'form',
			{ novalidate: true },
			h('h2', options.title),
			options.body,
			form.element,
			confirmInput &&
				h(
					'label.confirm-text',
					h('span', 'To confirm, type ', h('b.code', /** @type {string} */ (options.confirmText))),
					confirmInput,
				),
			end,
		)
		const dialog = h('dialog', { 'aria-label': options.title }, formElement)
		cancel.hidden = options.confirm === 'Close'
		if (options.wide) dialog.classList.add('wide')

		/** @type {DialogHandle} */
		const handle = {
			setStatus(...children) {
				setChildren(status, ...children)
				// The status floats over a long form, and must not cover the field that the user is editing.
				dialog.style.scrollPaddingBottom = `${end.offsetHeight + 8}px`
				form.element.querySelector('input:focus, select:focus')?.scrollIntoView({ block: 'nearest' })
			},
			confirm(label, canSubmit = true, danger = options.danger) {
				setChildren(button, label)
				button.classList.toggle('danger', !!danger)
				enabled = canSubmit
				updateButton()
			},
			close: () => close(true),
			signal: controller.signal,
		}
		function close(/** @type {boolean} */ submitted) {
			controller.abort()
			dialog.remove()
			if (opener instanceof HTMLElement && opener.isConnected) opener.focus({ preventScroll: true })
			resolve(submitted)
		}
		formElement.addEventListener('submit', async e => {
			e.preventDefault()
			if (button.disabled) return
			form.clearErrors()
			setChildren(errorText)
			for (const f of options.fields ?? [])
				if (f.required && !String(form.byName[f.name].get() ?? ''))
					return void form.showFieldError(f.name, 'This field is required.')
			const invalid = form.invalidField()
			if (invalid) return void form.showFieldError(invalid.name, invalid.problem())
			isSubmitting = true
			updateButton()
			try {
				if (!(await isReachable())) setChildren(errorText, 'The node is unreachable. Nothing was changed.')
				else {
					const values = form.values()
					const reviews = await reviewBeforeSubmit(values)
					if (reviews && (await options.onSubmit(values, handle, ...reviews)) !== false) return close(true)
				}
			} catch (err) {
				if (!(err instanceof ApiError)) {
					setChildren(
						errorText,
						'Unexpected error in the management UI. See the browser console for details.',
					)
					throw err
				}
				if (!err.field || !form.showFieldError(err.field, err.message)) setChildren(errorText, err.message)
			} finally {
				isSubmitting = false
				updateButton()
			}
		})
		confirmInput?.addEventListener('input', updateButton)
		dialog.addEventListener('cancel', e => {
			e.preventDefault()
			close(false)
		})
		dialog.addEventListener('close', () => close(false))
		document.body.append(dialog)
		dialog.showModal()
		updateButton()
		if (options.fields?.length) form.byName[options.fields[0].name].focus()
		else (confirmInput ?? (options.danger ? cancel : button)).focus()
		options.onOpen?.(form, handle)
		const reviewBeforeSubmit = startReviews(options, form, handle)
	})
}
