// The histograms of waiting and processing time on a queue's Charts tab.
import { h, setText, syncChildren } from '../dom.js'
import { formatCount, formatElapsed, pluralize } from '../format.js'

/**
 * Times are in seconds. counts has one more element than bounds, for the times above the last bound.
 * @typedef {{counts: number[], sum: number}} Histogram
 * @typedef {{bounds: number[], wait: Histogram, processing: Histogram}} Histograms
 */

/**
 * @param {string} title
 * @param {string} description
 */
function histogram(title, description) {
	const summary = h('p.caption')
	const rows = h('tbody')
	return {
		element: h(
			'figure.box.chart.histogram',
			h('figcaption', h('h3', title), summary),
			h('table', { 'aria-label': title }, rows),
			h('small', description),
		),
		/** @type {(bounds: number[], values: Histogram) => void} */
		show(bounds, { counts, sum }) {
			const total = counts.reduce((a, b) => a + b, 0)
			const label = (/** @type {number} */ i) =>
				`${i < bounds.length ? '≤' : '>'} ${formatElapsed((bounds[i] ?? bounds[i - 1]) * 1000)}`
			let seen = 0
			const p95 = counts.findIndex(n => (seen += n) >= total * 0.95)
			setText(
				summary,
				total
					? `${pluralize(total, 'sample')} · mean ${formatElapsed((sum / total) * 1000)} · p95 ${label(p95)}`
					: 'No samples yet',
			)
			syncChildren(
				rows,
				[...counts.keys()],
				label,
				i => h('tr', h('th.num', { scope: 'row' }, label(i)), h('td', h('span.meter', h('i'))), h('td.num')),
				(tr, i) => {
					const share = counts[i] / Math.max(...counts)
					tr.querySelector('i').style.width = counts[i] ? `max(2px, ${share * 100}%)` : '0'
					setText(tr.cells[2], formatCount(counts[i]))
					tr.cells[2].classList.toggle('zero', !counts[i])
				},
			)
		},
	}
}

export function timeCharts() {
	const wait = histogram('Waiting time', 'From publication, or the due time, to the first delivery.')
	const processing = histogram('Processing time', 'From a delivery to its ack or rejection, including prefetch time.')
	const charts = h('div.charts', wait.element, processing.element)
	const note = h('p.footnote')
	return {
		element: h('section', h('header.between', h('h2', 'Waiting and processing time')), charts, note),
		/** @param {Histograms | null} [times] */
		show(times) {
			charts.hidden = !times
			setText(
				note,
				times
					? 'The time range does not apply to these counts. They start again after a restart or leader change.'
					: 'Times are measured for a running queue that has the setting time-histograms or history-stream.',
			)
			if (!times) return
			wait.show(times.bounds, times.wait)
			processing.show(times.bounds, times.processing)
		},
	}
}
