// The charts of queue length and message rates, for the overview, a queue or an exchange.
import { get } from './api.js'
import { chart } from './chart.js'
import { h } from './dom.js'
import { radioGroup } from './form.js'
import { formatCount, formatDuration, pluralize } from './format.js'
import { pollSamples, ranges, toHistory } from './history.js'

/**
 * A chart, and the function that updates it from a response of the API.
 * @typedef {{element: HTMLElement, show: (response: any, range: import('./history.js').Range) => void}} Panel
 */

/**
 * @param {Record<string, import('./chart.js').Series>} series by the name of the counter in message_stats
 * @returns {Panel}
 */
function rateChart(series) {
	const { element, show } = chart('Messages /s', Object.values(series))
	const names = Object.keys(series)
	return {
		element,
		show: ({ message_stats: stats }, range) =>
			show({
				...toHistory(stats, names, range, true),
				...(stats ? {} : { note: 'No rates: there was no traffic yet, or management.rates_mode is none.' }),
				now: names.map(n => stats?.[n + '_details']?.rate ?? 0),
			}),
	}
}

/**
 * Renders the charts of one queue, or of all queues.
 * @param {AbortSignal} signal
 * @param {string} [path]
 */
export function trafficCharts(signal, path = 'overview') {
	const isOverview = path === 'overview'
	const lengths = chart(
		'Queued messages',
		[
			{ name: 'ready', color: 'in' },
			{ name: 'unacked', color: 'unacked', dash: '6 3' },
		],
		formatCount,
	)
	return chartSection(signal, path, [
		{
			element: lengths.element,
			show(response, range) {
				const totals = isOverview ? response.queue_totals : response
				const history = toHistory(totals, ['messages_ready', 'messages_unacknowledged', 'messages_kept'], range)
				// Only the totals have messages_kept. Those messages would dwarf any backlog.
				const kept = totals?.messages_kept ?? 0
				const keptNote = `Excludes ${pluralize(kept, 'message')} in streams and offline MQTT sessions. `
				lengths.show({
					...history,
					points: history.points.map(({ at, values: [ready, unacked, kept] }) => ({
						at,
						values: [ready && Math.max(ready - (kept ?? 0), 0), unacked],
					})),
					now: [(totals?.messages_ready ?? 0) - kept, totals?.messages_unacknowledged ?? 0],
					note: (kept ? keptNote : '') + history.note,
				})
			},
		},
		rateChart({
			publish: { name: 'published', color: 'in' },
			...(isOverview ? { confirm: { name: 'confirmed', color: 'confirmed', dash: '1 4' } } : {}),
			deliver_get: { name: 'delivered', color: 'out', dash: '6 3' },
			ack: { name: 'acked', color: 'ack', dash: '2 2' },
			redeliver: { name: 'redelivered', color: 'unacked', dash: '8 3 2 3' },
		}),
	])
}

/**
 * Renders the message rates of an exchange.
 * @param {AbortSignal} signal
 * @param {string} path
 */
export const exchangeChart = (signal, path) =>
	chartSection(signal, path, [
		rateChart({
			publish_in: { name: 'published', color: 'in' },
			publish_out: { name: 'routed to queues', color: 'out', dash: '6 3' },
		}),
	])

/**
 * Renders charts with a selector for their time range, and polls the path for samples.
 * @param {AbortSignal} signal
 * @param {string} path
 * @param {Panel[]} panels
 */
function chartSection(signal, path, panels) {
	const isOverview = path === 'overview'
	let range = ranges[1]
	const reload = pollSamples(
		path,
		() => range,
		signal,
		response => panels.forEach(p => p.show(response, range)),
	)
	const rangeSelector = radioGroup(
		'Time range',
		ranges.map((r, i) => [String(i), r.name]),
		String(ranges.indexOf(range)),
		i => {
			range = ranges[+i]
			reload()
		},
	)
	const retentionNote = h('small')
	get('overview?columns=sample_retention_policies', { signal }).then(
		({ sample_retention_policies: policies }) => {
			const ages = /** @type {number[]} */ (policies[isOverview ? 'global' : 'basic'] ?? [])
			const maxAge = Math.max(isOverview ? 60 : 3600, ...ages)
			rangeSelector.querySelectorAll('input').forEach((input, i) => {
				input.disabled = ranges[i].age > maxAge
			})
			if (maxAge < 3600)
				retentionNote.textContent =
					`The node keeps ${formatDuration(maxAge * 1000)} of history. To keep an hour, set ` +
					'management.sample_retention_policies.global.hour = 60.'
		},
		() => {},
	) // on error, leave all ranges enabled
	return h(
		'section',
		h('header.between', h('h2', 'Traffic'), retentionNote, rangeSelector),
		h(
			'div.charts',
			panels.map(p => p.element),
		),
	)
}
