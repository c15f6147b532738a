// JSON that keeps every digit of integers that a JavaScript number would round.

/** Prefixes the digits of a LargeInteger while they are inside a string. It is random, so that no data contains it. */
const marker = `integer-${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`

/** An integer beyond 2^53. Unlike a BigInt, it can be mixed with numbers in arithmetic, where it is rounded. */
export class LargeInteger {
	/** @param {string} digits */
	constructor(digits) {
		this.digits = digits
	}
	valueOf() {
		return Number(this.digits)
	}
	toString() {
		return this.digits
	}
	toJSON() {
		return marker + this.digits
	}
}

const isLarge = (/** @type {string} */ token) => /^-?[1-9]\d{15,}$/.test(token) && !Number.isSafeInteger(+token)

/**
 * Like JSON.parse, but returns large integers as LargeInteger.
 * @param {string} text
 * @returns {any}
 */
export function parseJson(text) {
	const rounded = JSON.parse(text)
	if (!/(?:^|[\s:,[-])\d{16}/.test(text)) return rounded
	return parseKeeping(text, isLarge)
}

/**
 * Like parseJson, but also keeps numbers such as 1.0 as they are written, for data that is passed on to an application.
 * @param {string} text
 */
export function parseExactJson(text) {
	JSON.parse(text) // refuses malformed numbers
	return parseKeeping(text, token => token[0] !== '"' && String(+token) !== token)
}

/**
 * @param {string} text valid JSON
 * @param {(token: string) => boolean} isKept
 */
function parseKeeping(text, isKept) {
	return JSON.parse(
		text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, t => (isKept(t) ? `"${marker}${t}"` : t)),
		(_, v) => (typeof v === 'string' && v.startsWith(marker) ? new LargeInteger(v.slice(marker.length)) : v),
	)
}

/**
 * Like JSON.stringify, but writes a LargeInteger as a number.
 * @param {any} value
 * @param {number} [indent]
 */
export const stringifyJson = (value, indent) =>
	(JSON.stringify(value, null, indent) ?? '').replace(new RegExp(`"${marker}([\\d.eE+-]+)"`, 'g'), '$1')

/**
 * Reports whether two values have the same JSON.
 * @param {any} a
 * @param {any} b
 */
export const isSameJson = (a, b) => JSON.stringify(a) === JSON.stringify(b)
