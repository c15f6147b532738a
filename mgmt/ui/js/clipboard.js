// Copies links, message bodies and curl commands to the clipboard.
import { stringifyJson } from './json.js'
import { notify } from './notifications.js'
import { session } from './session.js'

/**
 * @param {string} text
 * @param {string} [message]
 */
export async function copy(text, message = 'Copied.') {
	await navigator.clipboard.writeText(text)
	notify(message)
}

/** The reason why copying is unavailable, or "". Browsers offer the clipboard only on HTTPS and localhost. */
export const copyDisabledReason = isSecureContext ? '' : 'requires HTTPS'

/** The menu item that copies the current URL. */
export const copyLinkItem = {
	text: 'Copy link',
	onSelect: () => void copy(location.href),
	disabled: copyDisabledReason,
}

export const shellQuote = (/** @type {string} */ s) => `'${s.replaceAll("'", `'\\''`)}'`

/**
 * Copies a PUT request as a curl command.
 * @param {string} path
 * @param {any} body
 */
export function copyAsCurl(path, body) {
	return copy(
		`curl -u ${shellQuote(session.name)} -X PUT ${shellQuote(new URL('api/' + path, document.baseURI).href)} -H ` +
			`content-type:application/json -d ${shellQuote(stringifyJson(body))}`,
		'Copied. curl will prompt for the password.',
	)
}
