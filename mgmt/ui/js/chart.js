// A time series chart of several lines, with a cursor that shows the values of one sample.
import { h, setChildren, setText, svg, syncChildren } from './dom.js'
import { formatCount, formatRate, formatTime } from './format.js'

/** @typedef {{name: string, color: string, dash?: string}} Series */
/**
 * a null value is unknown.
 * @typedef {{at: number, values: (number | null)[]}} Point
 */
/** @typedef {{points: Point[], from: number, to: number, now?: number[], note?: string}} History */

const height = 190
const left = 44
const right = 8
const top = 10
const bottom = 26

/**
 * Returns three or four axis ticks, in steps of 1, 2, 2.5 or 5 times a power of ten.
 * @param {number} max
 */
export function axisTicks(max) {
	if (max <= 1) return [0, 1]
	const raw = max / 3
	const magnitude = 10 ** Math.floor(Math.log10(raw))
	const step = ([1, 2, 2.5, 5, 10].find(n => n * magnitude >= raw) ?? 10) * magnitude
	return Array.from({ length: Math.max(2, Math.ceil(max / step) + 1) }, (_, i) => i * step)
}

const formatTick = (/** @type {number} */ n) =>
	n >= 1e6
		? `${+(n / 1e6).toFixed(1)}M`
		: n >= 10_000
			? `${+(n / 1000).toFixed(1)}k`
			: n % 1
				? n.toFixed(1)
				: formatCount(n)

/**
 * @param {string} title
 * @param {Series[]} series
 * @param {(n: number) => string} [format]
 */
export function chart(title, series, format = formatRate) {
	/** @type {History} */
	let history = { points: [], from: 0, to: 1 }
	let width = 0
	let cursorIndex = -1
	const legendValues = series.map(s => h('b', '–'))
	const legend = h(
		'ul.legend',
		series.map((s, i) =>
			h(
				'li',
				svg(
					'svg',
					{ width: 18, height: 4, 'aria-hidden': 'true' },
					svg('line', { x1: 0, x2: 18, y1: 2, y2: 2, class: s.color, 'stroke-dasharray': s.dash }),
				),
				s.name,
				legendValues[i],
			),
		),
	)
	const lines = svg('g')
	const cursor = svg('g')
	const times = svg('g', { class: 'axis' })
	const graphic = svg('svg', { height, role: 'img', tabindex: 0, 'aria-label': title }, lines, times, cursor)
	const rows = h('tbody')
	const table = h(
		'details',
		h('summary', 'Show as table'),
		h(
			'div.scrollable',
			{ tabindex: 0 },
			h(
				'table',
				h(
					'thead',
					h(
						'tr',
						h('th', 'Time'),
						series.map(s => h('th.num', s.name)),
					),
				),
				rows,
			),
		),
	)
	const note = h('p.between')
	const x = (/** @type {number} */ at) =>
		left + ((at - history.from) / (history.to - history.from)) * (width - left - right)

	function render() {
		width = graphic.clientWidth
		if (!width) return
		const ticks = axisTicks(Math.max(0, ...history.points.flatMap(p => p.values.map(v => v ?? 0))))
		const y = (/** @type {number} */ v) =>
			top + (1 - v / /** @type {number} */ (ticks.at(-1))) * (height - top - bottom)
		const paths = series.map((s, i) => {
			let d = ''
			let inSegment = false
			let first = 0
			let last = 0
			for (const p of history.points) {
				const v = p.values[i]
				if (v === null) {
					inSegment = false
					continue
				}
				d += `${inSegment ? 'L' : 'M'}${x(p.at).toFixed(1)} ${y(v).toFixed(1)}`
				if (!first) first = p.at
				inSegment = true
				last = p.at
			}
			const isContinuous = d.lastIndexOf('M') === 0
			return [
				i === 0 &&
					isContinuous &&
					svg('path', {
						class: `area ${s.color}`,
						d: `${d}L${x(last).toFixed(1)} ${y(0)}L${x(first).toFixed(1)} ${y(0)}Z`,
					}),
				svg('path', { class: `line ${s.color}`, d, 'stroke-dasharray': s.dash }),
			]
		})
		setChildren(
			lines,
			ticks.map(v => [
				svg('line', { class: 'grid', x1: left, x2: width - right, y1: y(v), y2: y(v) }),
				svg('text', { class: 'axis', x: left - 8, y: y(v) + 4, 'text-anchor': 'end' }, formatTick(v)),
			]),
			paths,
		)
		const parts = width > 420 ? 4 : 2
		setChildren(
			times,
			Array.from({ length: parts + 1 }, (_, i) => {
				const at = history.from + ((history.to - history.from) * i) / parts
				return svg(
					'text',
					{ x: x(at), y: height - 6, 'text-anchor': i === 0 ? 'start' : i === parts ? 'end' : 'middle' },
					i === parts ? 'now' : formatAxisTime(at),
				)
			}),
		)
		showCursor(cursorIndex, y)
		const stride = Math.max(1, Math.ceil(history.points.length / 20))
		syncChildren(
			rows,
			history.points.filter((_, i) => i % stride === 0).reverse(),
			p => String(p.at),
			p =>
				h(
					'tr',
					h('td', formatAxisTime(p.at)),
					p.values.map(v => h('td.num', v === null ? '' : format(v))),
				),
		)
	}

	const formatAxisTime = (/** @type {number} */ at) =>
		history.to - history.from > 4 * 3600_000 ? formatTime(at).slice(0, 5) : formatTime(at)

	/**
	 * @param {number} i
	 * @param {(v: number) => number} [y]
	 */
	function showCursor(i, y) {
		const p = history.points[(cursorIndex = i)]
		series.forEach((_, n) =>
			setText(
				legendValues[n],
				p
					? p.values[n] === null
						? '–'
						: format(/** @type {number} */ (p.values[n]))
					: history.now
						? format(history.now[n])
						: '–',
			),
		)
		setChildren(cursor)
		times.classList.toggle('dimmed', !!p)
		if (!p) return
		const at = x(p.at)
		const anchor = at < left + 40 ? 'start' : at > width - 50 ? 'end' : 'middle'
		setChildren(
			cursor,
			svg('line', { class: 'cursor', x1: at, x2: at, y1: top, y2: height - bottom }),
			svg('text', { class: 'axis at', x: at, y: height - 6, 'text-anchor': anchor }, formatAxisTime(p.at)),
		)
		if (y)
			series.forEach(
				(s, n) =>
					p.values[n] !== null &&
					cursor.append(
						svg('circle', { class: s.color, cx: at, cy: y(/** @type {number} */ (p.values[n])), r: 3.5 }),
					),
			)
	}

	graphic.addEventListener('pointermove', e => {
		const at = history.from + ((e.offsetX - left) / (width - left - right)) * (history.to - history.from)
		let nearest = -1
		history.points.forEach((p, i) => {
			if (nearest < 0 || Math.abs(p.at - at) < Math.abs(history.points[nearest].at - at)) nearest = i
		})
		cursorIndex = nearest
		render()
	})
	const hideCursor = () => {
		cursorIndex = -1
		render()
	}
	graphic.addEventListener('pointerleave', hideCursor)
	graphic.addEventListener('blur', hideCursor)
	graphic.addEventListener('keydown', e => {
		const to = {
			ArrowLeft: (cursorIndex < 0 ? history.points.length : cursorIndex) - 1,
			ArrowRight: cursorIndex + 1,
			Home: 0,
			End: history.points.length - 1,
		}[/** @type {KeyboardEvent} */ (e).key]
		if (to === undefined) return
		e.preventDefault()
		cursorIndex = Math.max(0, Math.min(history.points.length - 1, to))
		render()
	})
	new ResizeObserver(render).observe(graphic)

	return {
		element: h('figure.chart.box', h('figcaption', h('h3', title), legend), graphic, note, table),
		/** @param {History} next */
		show(next) {
			const at = history.points[cursorIndex]?.at
			history = next
			cursorIndex = at === undefined ? -1 : history.points.findIndex(p => p.at >= at)
			setText(note, history.note ?? '')
			note.hidden = !history.note
			render()
		},
	}
}
