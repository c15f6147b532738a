// The tab Schedules. There may be 10,000 schedules, so the node filters them and sends one page.
import { ApiError, apiPath, get, request } from '../api.js'
import { showDialog } from '../dialog.js'
import { confirmTakeOver } from '../dialogs/owners.js'
import { h, setText } from '../dom.js'
import { formatCount, formatDateTime, formatDuration, formatValue, localZone, pluralize } from '../format.js'
import { linkTable } from '../links/table.js'
import { live, poll } from '../live.js'
import { link, scope, updateQuery } from '../location.js'
import { nameFilter } from '../name-filter.js'
import { notify, runAction } from '../notifications.js'
import { isAdmin, session } from '../session.js'
import { filterSelect, nonEmpty, tasksUrl } from './common.js'
import { scheduleSetting, showScheduleDialog } from './schedule-form.js'

/**
 * The value of an invalid schedule can be any JSON.
 * @typedef {{
 *   vhost: string,
 *   name: string,
 *   owner: string,
 *   value: any,
 *   state: string,
 *   error: string,
 *   warning?: string,
 *   next: number[],
 *   last: {time: number, id: string} | null,
 *   published: number,
 *   missed: number,
 *   skipped: number,
 * }} Schedule
 */

const pageSize = 50

const badges = /** @type {Record<string, [string, string]>} */ ({
	running: ['ok', 'Running'],
	paused: ['note', 'Paused'],
	blocked: ['bad', 'Blocked'],
	invalid: ['bad', 'Invalid'],
})

/** @param {Schedule} s */
function targetOf({ vhost, value }) {
	const name = formatValue(value?.queue || value?.exchange || 'amq.default')
	return value?.queue
		? { text: name, href: link('queues', vhost, name) }
		: { text: `exchange ${name}`, href: link('exchanges', vhost, name) }
}

/** @param {Schedule} s */
const confirmRun = s =>
	showDialog({
		title: `Run ${s.name} now?`,
		confirm: 'Run now',
		body: h(
			'p',
			`One extra run will be published to ${targetOf(s).text}, even if the schedule is paused or a run is ` +
				'unfinished. The planned runs do not change.',
		),
		async onSubmit() {
			const { id } = await request('POST', apiPath`leveret/schedules/${s.vhost}/${s.name}/run`)
			notify(`Published a run of ${s.name} with the ID ${id}.`)
		},
	})

/** @param {Schedule} s */
const confirmDelete = s =>
	showDialog({
		title: `Delete ${s.name}?`,
		danger: true,
		confirm: 'Delete schedule',
		body: h('p', 'The schedule and its counters will be deleted. Runs that it has published stay in their queues.'),
		async onSubmit() {
			await scheduleSetting(s).write(undefined)
			notify(`Deleted ${s.name}.`)
		},
	})

/**
 * @param {Schedule} s
 * @param {boolean} paused
 */
const setPaused = (s, paused) =>
	runAction(
		() => request('PUT', apiPath`leveret/schedules/${s.vhost}/${s.name}/${paused ? 'pause' : 'resume'}`),
		paused ? `Paused ${s.name}. The runs of the pause will not be made up.` : `Resumed ${s.name}.`,
	)

/**
 * @param {Schedule} s
 * @param {() => void} reload
 * @returns {import('../links/table.js').LinkRow}
 */
function rowOf(s, reload) {
	const v = s.value ?? {}
	const isValid = s.state !== 'invalid'
	const next = v.paused ? undefined : s.next?.[0]
	const dropped = [s.missed && `${formatCount(s.missed)} missed`, s.skipped && `${formatCount(s.skipped)} skipped`]
	return {
		key: JSON.stringify([s.vhost, s.name, !s.last, isValid]), // a cell cannot change between a text and a link
		name: s.name,
		cells: [
			[s.name, !scope.vhost && session.vhosts.length > 1 && `in ${s.vhost}`],
			[badges[s.state] ?? ['idle', s.state]],
			v.every
				? [`every ${formatValue(v.every)}`]
				: [formatValue(v.cron ?? '–'), v.cron && formatValue(v.timezone ?? 'UTC')],
			next ? [formatDateTime(next), `in ${formatDuration(next - Date.now())}`] : ['–'],
			[s.last ? { text: formatDateTime(s.last.time), href: tasksUrl('find', { id: s.last.id }) } : '–'],
			[isValid ? targetOf(s) : '–', formatValue(v.celery?.task ?? v['routing-key'] ?? '')],
			[formatCount(s.published), dropped.filter(Boolean).join(', ')],
		],
		note: s.error || s.warning,
		isError: true,
		button: isValid && { text: v.paused ? 'Resume' : 'Pause', onClick: () => setPaused(s, !v.paused).then(reload) },
		actions: [
			isValid && { text: 'Run now…', onSelect: () => confirmRun(s).then(reload) },
			{ text: 'Edit…', onSelect: () => showScheduleDialog(s).then(reload) },
			!!s.owner &&
				isAdmin() && {
					text: 'Take over…',
					onSelect: () => confirmTakeOver(s.owner, [{ ...s, component: 'schedule' }]).then(reload),
				},
			{ text: 'Delete…', danger: true, onSelect: () => confirmDelete(s).then(reload) },
		],
	}
}

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function scheduleList(query, signal) {
	const path = `leveret/schedules${scope.vhost && apiPath`/${scope.vhost}`}`
	let page = 1
	let latest = 0 // identifies the last request, because responses may overtake each other
	const filter = nameFilter('Filter schedules', 'Filter by name', query, () => load(1))
	// In alphabetical order, blocked and invalid precede paused and running.
	const order = filterSelect(query, 'sort', 'Order', [
		['', 'Sorted by name'],
		['state', 'Problems first'],
	])
	order.onchange = () => {
		updateQuery({ sort: order.value })
		load(1)
	}
	const table = linkTable('Schedules', ['Name', 'State', 'Timing', 'Next run', 'Last run', 'Target', 'Published#'])
	const caption = h('p.caption')
	const previous = h('button.small', { hidden: true, onclick: () => load(page - 1) }, 'Previous page')
	const next = h('button.small', { hidden: true, onclick: () => load(page + 1) }, 'Next page')
	const reload = () => load(page)
	table.banner.dataset.state = 'bad'

	/**
	 * @param {number} wanted
	 * @returns {Promise<void>}
	 */
	async function load(wanted) {
		const id = ++latest
		const { text, isRegex } = filter.state
		page = wanted
		const params = nonEmpty({ page, page_size: pageSize, name: text, use_regex: isRegex, sort: order.value })
		try {
			const list = await get(`${path}?${new URLSearchParams(params)}`, { signal })
			if (id !== latest) return
			table.banner.hidden = true
			table.show(
				list.items.map((/** @type {Schedule} */ s) => rowOf(s, reload)),
				text
					? 'No schedule matches this filter.'
					: 'No schedules yet. A schedule publishes a task at fixed times, as Celery beat or cron does.',
			)
			const position = list.page_count > 1 ? `, page ${page} of ${formatCount(list.page_count)}` : ''
			setText(caption, `${pluralize(list.filtered_count, 'schedule')}${position}. Runs are shown in ${localZone}.`)
			caption.hidden = !list.items.length
			previous.hidden = next.hidden = list.page_count < 2
			previous.disabled = page < 2
			next.disabled = page >= list.page_count
		} catch (err) {
			if (!(err instanceof ApiError)) throw err
			if (id !== latest) return
			if (err.status === 400 && page > 1) return load(1) // deletions have removed this page
			table.show([], '')
			table.banner.hidden = false
			setText(table.banner, `The schedules could not be listed: ${err.message}`)
		}
	}
	await reload()
	poll(signal, async () => live.paused || reload())
	const addButton = h('button.primary', { onclick: () => showScheduleDialog().then(reload) }, 'Add schedule')
	return [
		h('div.filters', filter.element, order, h('span.gap'), addButton),
		table.element,
		h('div.tools.coverage', caption, previous, next),
	]
}
