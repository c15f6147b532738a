// The top navigation bar: tabs, search, virtual host selector, live update status and user menu.
import { firstAdminPath } from './admin.js'
import { get } from './api.js'
import { showDialog } from './dialog.js'
import { h, setAttr, setChildren, setText, svg } from './dom.js'
import { formatTime } from './format.js'
import { live, togglePaused } from './live.js'
import { scope } from './location.js'
import { menu } from './menu.js'
import { navTabs } from './router.js'
import { searchBox } from './search.js'
import { logout, session } from './session.js'

const themeLabels = { '': 'system', light: 'light', dark: 'dark' }

/** The user's preferences, kept in localStorage. theme.js reads them too. */
export const preferences = /** @type {{theme: '' | 'light' | 'dark', rows: string, keys: boolean}} */ ({
	theme: '',
	rows: '',
	keys: true,
	...JSON.parse(localStorage.getItem('leveret.look') ?? '{}'),
})

/** @param {Partial<typeof preferences>} change */
function savePreferences(change) {
	Object.assign(preferences, change)
	localStorage.setItem('leveret.look', JSON.stringify(preferences))
	for (const name of /** @type {const} */ (['theme', 'rows'])) {
		if (preferences[name]) document.documentElement.dataset[name] = preferences[name]
		else delete document.documentElement.dataset[name]
	}
	dispatchEvent(new Event('resize')) // makes tables measure their row height again
}

const manualUrl = 'https://github.com/leveretmq/leveret/blob/main/docs/'

/** The page of the manual for each section of the UI, with its title. */
const manualPages = /** @type {Record<string, [`${string}.md`, string]>} */ ({
	'': ['operate/troubleshooting.md', 'Troubleshooting'],
	queues: ['guides/queues.md', 'Queues'],
	tasks: ['guides/task-history.md', 'Task history'],
	'tasks/schedules': ['guides/schedules.md', 'Schedules'],
	streams: ['guides/streams.md', 'Streams'],
	kafka: ['guides/kafka.md', 'Kafka'],
	mqtt: ['guides/mqtt.md', 'MQTT'],
	stream: ['guides/streams.md', 'Streams'],
	exchanges: ['guides/exchanges.md', 'Exchanges'],
	map: ['guides/exchanges.md', 'Exchanges'],
	connections: ['guides/queues.md', 'Queues and consumers'],
	channels: ['guides/queues.md', 'Queues and consumers'],
	users: ['operate/access-control.md', 'Access control'],
	vhosts: ['operate/access-control.md', 'Access control'],
	policies: ['guides/policies.md', 'Policies'],
	shovels: ['guides/shovels.md', 'Shovels'],
	federation: ['guides/federation.md', 'Federation'],
	'dynamic-shovels': ['guides/shovels.md', 'Shovels'],
	'federation-upstreams': ['guides/federation.md', 'Federation'],
	limits: ['reference/limits.md', 'Limits'],
	definitions: ['operate/backup-and-recovery.md', 'Backup and recovery'],
	logs: ['operate/running.md', 'Logging'],
	nodes: ['operate/clustering.md', 'Clustering'],
	config: ['reference/configuration.md', 'Configuration'],
})

const helpMenu = () =>
	menu({ label: 'Help', plain: true }, () => {
		const [path] = location.hash.slice(2).split('?')
		const topic = manualPages[path] ?? manualPages[path.split('/')[0]]
		return [
			'Documentation',
			Array.isArray(topic) && { text: topic[1], href: manualUrl + topic[0] },
			{ text: 'Management UI', href: manualUrl + 'operate/management-ui.md' },
			{ text: 'HTTP API', href: 'api/index.html' },
			{ text: 'Command line', href: manualUrl + 'reference/cli.md' },
		]
	})

/** @param {HTMLElement} header */
export function renderNavbar(header) {
	const links = navTabs.map(t => h('a', { href: '#/' + t.path }, t.name))
	const adminLink = h('a', 'Admin')
	links.push(adminLink)
	const vhostSelect = h('select', { 'aria-label': 'Virtual host', onchange: () => selectVhost(vhostSelect.value) })
	const liveButton = h('button.plain.live', { onclick: togglePaused })
	const themeButton = h(
		'button.plain.theme',
		{
			onclick: () => {
				savePreferences({
					theme: preferences.theme === '' ? 'light' : preferences.theme === 'light' ? 'dark' : '',
				})
				updateThemeLabel()
			},
		},
		svg(
			'svg',
			{ viewBox: '0 0 16 16', width: 16, height: 16, 'aria-hidden': 'true' },
			svg('path', {
				d: 'M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13ZM8 3v10A5 5 0 0 1 8 3Z',
				'fill-rule': 'evenodd',
			}),
		),
	)
	const userMenu = menu({ label: '', name: 'User menu', plain: true }, () => [
		`${session.name}${session.tags.length ? ', ' + session.tags.join(', ') : ''}`,
		...(session.vhosts.length > 1
			? ['', ...session.vhosts].slice(0, 12).map(v => ({
					text: v ? `Virtual host ${v}` : 'All virtual hosts',
					checked: scope.vhost === v,
					onSelect: () => selectVhost(v),
					phoneOnly: true,
				}))
			: []),
		{
			text: 'Comfortable rows',
			checked: preferences.rows === 'roomy',
			onSelect: () => savePreferences({ rows: preferences.rows ? '' : 'roomy' }),
		},
		{
			text: 'Single-key shortcuts',
			checked: preferences.keys,
			onSelect: () => savePreferences({ keys: !preferences.keys }),
		},
		{ text: 'Show shortcuts…', onSelect: showShortcuts },
		{ text: 'Log out', onSelect: logout },
	])
	const clusterName = h('small')
	const outageBanner = h('p.outage', { role: 'alert', hidden: true })
	const updateThemeLabel = () =>
		setAttr(themeButton, 'title', `Theme: ${themeLabels[preferences.theme]}`) ??
		setAttr(themeButton, 'aria-label', `Theme: ${themeLabels[preferences.theme]}`)
	const updateSession = () => {
		// The header works without the name, and the outage banner reports an unreachable node.
		get('cluster-name', { noRetry: true }).then(
			({ name }) => {
				setText(clusterName, name)
				setAttr(clusterName, 'title', `Cluster name: ${name}`)
			},
			() => {},
		)
		const all = session.vhosts
		setChildren(
			vhostSelect,
			h('option', { value: '' }, 'all'),
			all.map(v => h('option', { value: v }, v)),
		)
		vhostSelect.value = all.includes(scope.vhost) ? scope.vhost : ''
		vhostSelect.parentElement?.toggleAttribute('hidden', all.length < 2)
		setChildren(userMenu.button, session.name)
		// An accessible name must start with the visible text.
		setAttr(userMenu.button, 'aria-label', `${session.name}: user menu`)
		adminLink.hidden = !firstAdminPath()
		adminLink.href = '#/' + firstAdminPath()
	}
	const updateLiveStatus = () => {
		setAttr(liveButton, 'data-state', live.unreachable ? 'bad' : live.paused ? 'note' : 'ok')
		setAttr(liveButton, 'title', live.paused ? 'Resume live updates' : 'Pause live updates')
		setChildren(
			liveButton,
			h('i', { 'aria-hidden': 'true' }),
			live.paused ? 'Paused' : live.unreachable ? 'Offline' : 'Live',
		)
		const missing = live.last?.missing ?? []
		outageBanner.hidden = !live.unreachable && !missing.length
		setText(
			outageBanner,
			!live.unreachable && missing.length
				? `${missing.join(' and ')} ${missing.length === 1 ? 'is' : 'are'} unreachable. These statistics ` +
						'omit the messages and connections on unreachable nodes.'
				: 'The node is unreachable.' +
						(live.last ? ` Last update: ${formatTime(live.last.at)}.` : '') +
						' Reconnecting…',
		)
	}
	setChildren(
		header,
		h(
			'div.bar',
			h(
				'a.brand',
				{ href: '#/', title: 'Overview' },
				h('span.hare', { 'aria-hidden': 'true' }),
				h('span', h('b', 'Leveret'), ' ', clusterName),
			),
			h('nav', { 'aria-label': 'Pages' }, links),
			searchBox(),
			h('label.vhost-select', 'vhost', vhostSelect),
			liveButton,
			themeButton,
			helpMenu().element,
			userMenu.element,
		),
		outageBanner,
	)
	document.addEventListener('route', e => {
		const { tab } = /** @type {CustomEvent} */ (e).detail
		for (const a of links) setAttr(a, 'aria-current', a.textContent === tab ? 'page' : null)
		links.find(a => a.textContent === tab)?.scrollIntoView({ block: 'nearest' })
		vhostSelect.value = scope.vhost
	})
	document.addEventListener('session', updateSession)
	document.addEventListener('live', updateLiveStatus)
	installShortcuts()
	updateThemeLabel()
	updateSession()
	updateLiveStatus()
}

/** @param {string} vhost */
function selectVhost(vhost) {
	scope.vhost = vhost
	const [path] = location.hash.split('?')
	const next = (path || '#/') + (vhost ? '?vhost=' + encodeURIComponent(vhost) : '')
	if (next === location.hash) dispatchEvent(new Event('hashchange'))
	else location.hash = next
}

const showShortcuts = () =>
	showDialog({
		title: 'Keyboard shortcuts',
		confirm: 'Close',
		onSubmit: () => true,
		body: h(
			'dl.properties',
			[
				['/', 'Search'],
				...[...navTabs, { name: 'Admin', key: 'a' }].map(t => ['g ' + t.key, t.name]),
				['← →', 'Previous or next tab or chart sample'],
				['↑ ↓', 'Previous or next message'],
				['?', 'Show this list'],
			].map(([key, description]) => [h('dt', h('kbd', key)), h('dd', description)]),
		),
	})

/**
 * Installs the keyboard shortcuts: "g" and a letter open a page, and "/" focuses the search. They are inactive in
 * fields and dialogs.
 */
function installShortcuts() {
	let afterG = false
	addEventListener('keydown', e => {
		const target = /** @type {HTMLElement} */ (e.target)
		if (
			!preferences.keys ||
			e.ctrlKey ||
			e.metaKey ||
			e.altKey ||
			target.closest?.('input, textarea, select, dialog')
		)
			return
		const tab = afterG && [...navTabs, { key: 'a', path: firstAdminPath() ?? '' }].find(t => t.key === e.key)
		afterG = e.key === 'g'
		if (tab) location.hash = '#/' + tab.path
		else if (e.key === '?') showShortcuts()
		else if (e.key === '/') /** @type {HTMLElement} */ (document.querySelector('#search')).focus()
		else return
		e.preventDefault()
	})
}
