// What the tabs of the Tasks page share: their addresses and filters, and the queues that they read.
import { apiPath, get } from '../api.js'
import { h } from '../dom.js'
import { scope } from '../location.js'

/** @typedef {{vhost: string, name: string, type: string, policy?: string, idBy?: string, history?: string}} TaskQueue */

/**
 * Omits the empty values, which the node refuses in a filter.
 * @param {Record<string, any>} all
 */
export const nonEmpty = all => Object.fromEntries(Object.entries(all).filter(([, value]) => value))

/**
 * @param {string} tab
 * @param {Record<string, any>} [params]
 */
export function tasksUrl(tab, params = {}) {
	const query = String(new URLSearchParams(nonEmpty({ vhost: scope.vhost, ...params })))
	return '#/tasks' + (tab && '/' + tab) + (query && '?' + query)
}

/**
 * Returns the address of a tab of the history, with the current filters.
 * @param {string} tab
 * @param {Record<string, any>} [changes]
 */
export function historyUrl(tab, changes) {
	const current = new URLSearchParams(location.hash.split(/\?(.*)/s)[1])
	const kept = ['stream', 'task', 'queue', 'period', 'name_by'].map(name => [name, current.get(name)])
	return tasksUrl(tab, { ...Object.fromEntries(kept), ...changes })
}

/**
 * Creates a filter that starts with the value of a query parameter.
 * @param {URLSearchParams} query
 * @param {string} name
 * @param {string} label
 * @param {string[][]} options pairs of value and text
 */
export const filterSelect = (query, name, label, options) =>
	h(
		'select',
		{ name, 'aria-label': label },
		options.map(([value, text]) => h('option', { value, selected: value === query.get(name) }, text)),
	)

/**
 * Loads the queues and streams of the selected virtual host. It reads their settings and not the field "work", which a
 * queue lacks while it is down.
 * @param {AbortSignal} signal
 * @returns {Promise<TaskQueue[]>}
 */
export async function loadQueues(signal) {
	const columns = 'vhost,name,type,policy,arguments,effective_policy_definition'
	const path = `queues${scope.vhost && apiPath`/${scope.vhost}`}?columns=${columns}`
	return (await get(path, { signal })).map((/** @type {any} */ q) => {
		const setting = (/** @type {string} */ key) =>
			q.type === 'stream' ? undefined : (q.arguments?.['x-' + key] ?? q.effective_policy_definition?.[key])
		return { ...q, idBy: setting('id-by'), history: setting('history-stream') }
	})
}
