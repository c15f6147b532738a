// The virtual host list and the page of one virtual host.
import { adminLayout, pageHeader, staticTable } from '../admin.js'
import { apiPath, get, request } from '../api.js'
import { vhostDependents } from '../dependents.js'
import { archiveNote, countMessages, describeCount } from '../destructive.js'
import { showDialog } from '../dialog.js'
import { h } from '../dom.js'
import { formatCount, pluralize } from '../format.js'
import { link, pageReloader, scope } from '../location.js'
import { notify } from '../notifications.js'
import { permissionsSections } from '../dialogs/permissions.js'
import { requestSeen } from '../seen.js'
import { refreshSession } from '../session.js'
import { limitsSection } from './limits.js'
import { refuseExisting } from './users.js'

const queueTypeOptions = /** @type {[string, string][]} */ ([
	['undefined', 'not set (classic, unless the node sets another)'],
	['classic', 'classic'],
	['quorum', 'quorum'],
	['stream', 'stream'],
])
const protectionField = 'protected_from_deletion'

/** @param {any} [v] the virtual host to edit; omit it to add one */
async function showVhostDialog(v) {
	let name = v?.name
	let initial = /** @type {Record<string, any>} */ ({})
	return showDialog({
		title: v ? `Edit ${v.name}` : 'Add virtual host',
		confirm: v ? 'Save' : 'Add virtual host',
		body: v
			? null
			: h(
					'p.muted',
					'A virtual host has its own queues, exchanges and permissions. Clients select one when they ' +
						'connect. You get full permissions in the new virtual host.',
				),
		fields: [
			{ name: 'name', label: 'Name', required: true, value: v?.name },
			{ name: 'description', label: 'Description', value: v?.description },
			{
				name: 'type',
				label: 'Default queue type',
				kind: 'select',
				options: queueTypeOptions,
				value: queueTypeOptions.some(([k]) => k === v?.default_queue_type) ? v.default_queue_type : 'undefined',
				help: 'Applies to queues declared without x-queue-type.',
			},
		],
		onOpen(f) {
			initial = f.values()
			f.byName.name.show(!v)
		},
		review: async (values, signal) => (!v && (await refuseExisting('vhost', values.name, signal))) || {},
		async onSubmit(values) {
			name = v?.name ?? values.name
			const path = apiPath`vhosts/${name}`
			// Only the edited fields are sent, because another user may have changed the others.
			const edited = {
				...(values.description !== initial.description && { description: values.description }),
				...(values.type !== initial.type && { default_queue_type: values.type }),
			}
			const only = Object.keys(edited).join()
			if (!v || only) await request('PUT', path + (v ? `?only=${only}` : '?if_absent=true'), edited)
			await refreshSession()
			notify(v ? `Saved ${name}.` : `Added ${name}.`)
		},
	}).then(done => (done ? name : undefined))
}

/** @type {import('../location.js').Page} */
export default async function page(main, { args: [name], signal }) {
	const body = adminLayout(main, 'vhosts')
	if (name !== undefined) return vhostPage(body, name, signal)
	const all = await get('vhosts?columns=name,description,messages,messages_ready,default_queue_type', { signal })
	const add = async () => {
		const created = await showVhostDialog()
		if (created) location.hash = link('vhosts', created)
	}
	body.append(
		pageHeader(
			'Virtual hosts',
			'Each virtual host has its own queues, exchanges and permissions.',
			h('button.primary', { onclick: add }, 'Add virtual host'),
		),
		staticTable(
			['Name', 'Description', 'Messages#'],
			all.map((/** @type {any} */ v) => [
				h('a', { href: link('vhosts', v.name) }, v.name),
				v.description,
				formatCount(v.messages ?? 0),
			]),
		),
	)
}

/**
 * @param {HTMLElement} body
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function vhostPage(body, name, signal) {
	const path = apiPath`vhosts/${name}`
	const v = await get(path, { signal })
	const redraw = pageReloader()
	const isProtected = v[protectionField] === true || v.metadata?.[protectionField] === true
	const remove = async () => {
		const [queues, exchanges, connections] = await Promise.all([
			get(apiPath`queues/${name}` + '?columns=name,type,state,messages,messages_delayed,messages_stored,archive'),
			get(apiPath`exchanges/${name}` + '?columns=name,messages_delayed'),
			get(apiPath`vhosts/${name}/connections` + '?columns=name'),
		])
		const { messages: queued, unknownNote } = countMessages(queues)
		const delayed = countMessages(exchanges).messages
		const n = queued + delayed
		const dependents = await vhostDependents(name, queues)
		await showDialog({
			title: `Delete ${name}?`,
			danger: true,
			confirmText: name,
			confirm: 'Delete virtual host' + (n || unknownNote ? ` and ${describeCount(n, unknownNote)}` : ''),
			body: [
				h(
					'p',
					`This deletes ${pluralize(queues.length, 'queue')} with ${describeCount(queued, unknownNote)}, ` +
						'and all exchanges, retained MQTT messages, policies and permissions in the virtual host.' +
						(delayed ? ` The exchanges have ${pluralize(delayed, 'delayed message')}.` : '') +
						`${unknownNote}${archiveNote(queues)} ` +
						(connections.length
							? `${pluralize(connections.length, 'connection')} will be closed.`
							: 'It has no open connections.'),
				),
				dependents.map(text => h('p', text)),
			],
			async onSubmit() {
				await requestSeen(n, 'DELETE', path)
				if (scope.vhost === name) scope.vhost = ''
				await refreshSession()
				notify(`Deleted ${name}.`)
				location.hash = '#/vhosts'
			},
		})
	}
	const toggleProtection = async () => {
		await request(isProtected ? 'DELETE' : 'POST', `${path}/deletion/protection`)
		notify(isProtected ? `Removed deletion protection from ${name}.` : `Protected ${name} from deletion.`)
		redraw()
	}
	body.append(
		h('p.crumbs', h('a', { href: '#/vhosts' }, 'Virtual hosts')),
		pageHeader(
			name,
			[v.description, isProtected && 'protected from deletion'].filter(Boolean).join(' · '),
			h('a.button', { href: `#/queues?vhost=${encodeURIComponent(name)}` }, 'View queues'),
			h('a.button', { href: link('mqtt', 'retained', name) }, 'View retained messages'),
			h('button', { onclick: () => showVhostDialog(v).then(done => done && redraw()) }, 'Edit'),
			h('button', { onclick: toggleProtection }, isProtected ? 'Unprotect' : 'Protect'),
			h(
				'button.danger',
				{
					onclick: remove,
					disabled: isProtected,
					title: isProtected ? 'This virtual host is protected from deletion.' : null,
				},
				'Delete…',
			),
		),
		...(await permissionsSections({ vhost: name }, signal, redraw)),
		await limitsSection('vhost', name, redraw),
	)
}
