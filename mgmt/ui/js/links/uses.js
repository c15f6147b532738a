// The shovels and federation links that use a queue, an exchange or a virtual host through a local URI.
import { ApiError, apiPath, get } from '../api.js'
import { formatList } from '../format.js'
import { linkPage } from './common.js'

/**
 * name is that of the shovel or the upstream. It is null if the user may not list the link.
 * @typedef {{
 *   type: string,
 *   vhost: string | null,
 *   name: string | null,
 *   paused: boolean,
 *   role: 'source' | 'destination',
 *   queue: string | null,
 *   exchange: string | null,
 * }} Use
 */

/**
 * Returns the uses in a virtual host, or null if they are unknown.
 * @param {string} vhost
 * @param {AbortSignal} [signal]
 * @returns {Promise<Use[] | null>}
 */
export const loadUses = (vhost, signal) =>
	get(apiPath`leveret/link-uses/${vhost}`, { signal }).catch(err => {
		if (err instanceof ApiError) return null
		throw err
	})

const isShovel = (/** @type {Use} */ u) => u.type === 'dynamic' || u.type === 'static'

/** @param {Use} u */
export function describeUse(u) {
	const noun = isShovel(u) ? 'shovel' : 'federation upstream'
	return (u.name === null ? `a ${noun}` : `${noun} ${u.name}`) + (u.paused ? ' (paused)' : '')
}

/** Returns the address of the link's page, if the user may open it. */
export const pageOfUse = (/** @type {Use} */ u) =>
	u.name === null ? undefined : linkPage(isShovel(u) ? 'shovel' : 'federation-upstream', u.vhost, u.name)

/**
 * Returns the sentences of a delete dialog that name the links of some objects, or "" if there are none.
 * @param {string} vhost
 * @param {(u: Use) => boolean} matches
 */
export async function linksNote(vhost, matches) {
	const uses = (await loadUses(vhost))?.filter(matches)
	if (!uses) return 'The affected shovels and federation links are unknown.'
	return Object.entries({ source: 'Read by', destination: 'Written to by' })
		.flatMap(([role, verb]) => {
			const names = new Set(uses.filter(u => u.role === role).map(describeUse))
			return names.size ? `${verb} ${formatList([...names], 5)}.` : []
		})
		.join(' ')
}
