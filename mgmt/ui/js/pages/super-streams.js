// The list of super streams and the "Add super stream" dialog.
import { apiPath, get, request } from '../api.js'
import { argumentField, filledValues, loadArguments } from '../arguments.js'
import { showDialog } from '../dialog.js'
import { defaultVhost } from '../dialogs/add-queue.js'
import { h, setText, statusBadge, updateBadge } from '../dom.js'
import { formatCount, formatList, pluralize } from '../format.js'
import { watch } from '../live.js'
import { link, scope } from '../location.js'
import { notify } from '../notifications.js'
import { polledList } from '../polled-list.js'
import { session } from '../session.js'
import { linkCell, numberCell, textColumn } from '../table.js'

/**
 * @typedef {{
 *   name: string,
 *   binding_key: string,
 *   leader: string | null,
 *   members: string[],
 *   online: string[],
 *   availability: string,
 * }} Partition
 */
/** @typedef {{name: string, vhost: string, partitions: Partition[]}} SuperStream */

/**
 * Returns the severity and label of the worst of some partitions.
 * @param {Partition[]} partitions
 * @returns {[string, string]}
 */
export function partitionStatus(partitions) {
	if (!partitions.length) return ['warn', 'No partitions']
	if (partitions.some(p => p.availability === 'down')) return ['bad', 'Down']
	return partitions.some(p => p.availability === 'degraded') ? ['warn', 'Degraded'] : ['ok', 'Running']
}

/**
 * Counts the partitions that each node leads: "a: 2, b: 1".
 * @param {Partition[]} partitions
 */
const describeLeaders = partitions =>
	[...Map.groupBy(partitions, p => p.leader ?? 'no leader')]
		.map(([node, led]) => `${node}: ${formatCount(led.length)}`)
		.sort()
		.join(', ')

/**
 * Returns the binding keys that the form describes.
 * @param {Record<string, any>} v
 * @returns {string[]}
 */
const bindingKeys = v =>
	v.by === 'keys'
		? v['binding-keys']
				.split(',')
				.map((/** @type {string} */ key) => key.trim())
				.filter(Boolean)
		: Array.from({ length: v.partitions ?? 0 }, (_, i) => String(i))

async function showAddSuperStreamDialog() {
	const vhosts = session.vhosts.filter(v => session.permissions.some(p => p.vhost === v))
	const retention = ['x-max-age', 'x-max-length-bytes']
	const all = (await loadArguments()).filter(a => a.for === 'queue' && a.types.includes('stream'))
	await showDialog({
		title: 'Add super stream',
		confirm: 'Add super stream',
		fields: [
			{ name: 'name', label: 'Name', required: true },
			{ name: 'vhost', label: 'Virtual host', kind: 'select', options: vhosts, value: defaultVhost() },
			{
				name: 'by',
				label: 'Partition by',
				kind: 'choice',
				options: [
					['count', 'Number'],
					['keys', 'Key'],
				],
			},
			{ name: 'partitions', label: 'Partitions', kind: 'number', value: 3, min: 1, max: 1000 },
			{
				name: 'binding-keys',
				label: 'Binding keys',
				placeholder: 'amer, emea, apac',
				help: 'One partition for each key. Separate the keys with commas.',
			},
			...all.map(a => ({ ...argumentField(a, a.name), advanced: !retention.includes(a.name) })),
		],
		onOpen(f) {
			const syncFields = () => {
				f.byName.partitions.show(f.byName.by.get() === 'count')
				f.byName['binding-keys'].show(f.byName.by.get() === 'keys')
			}
			f.element.addEventListener('input', syncFields)
			f.byName.vhost.show(vhosts.length > 1)
			syncFields()
		},
		async review(v) {
			const names = bindingKeys(v).map(key => `${v.name}-${key}`)
			if (!v.name || !names.length) return {}
			return {
				content:
					`Creates the exchange ${v.name} and ${pluralize(names.length, 'stream')}: ${formatList(names)}. ` +
					'Retention limits apply to each partition.',
			}
		},
		async onSubmit(v) {
			await request('PUT', apiPath`stream/super-streams/${v.vhost}/${v.name}`, {
				...(v.by === 'keys' ? { 'binding-keys': v['binding-keys'] } : { partitions: v.partitions ?? 0 }),
				arguments: filledValues(
					v,
					all.map(a => a.name),
				),
			})
			notify(`Added ${v.name}.`)
			location.hash = link('stream', 'super-streams', v.vhost, v.name)
		},
	})
}

/** @type {import('../location.js').Page} */
export default function page(main, { query, signal }) {
	const subtitle = h('p.lead')
	const list = polledList(
		/** @type {import('../polled-list.js').ListSource<SuperStream & {leaders: string}>} */ ({
			label: 'Super streams',
			load: async signal =>
				(await get(`stream/super-streams${scope.vhost ? apiPath`/${scope.vhost}` : ''}`, { signal })).map(
					(/** @type {SuperStream} */ s) => ({ ...s, leaders: describeLeaders(s.partitions) }),
				),
			key: s => JSON.stringify([s.vhost, s.name]),
			sort: 'name',
			value: (s, column) =>
				column === 'partitions'
					? s.partitions.length
					: column === 'state'
						? partitionStatus(s.partitions)[1]
						: /** @type {any} */ (s)[column],
			searchTexts: s => [s.name],
			onLoad(all) {
				setText(subtitle, `${pluralize(all.length, 'super stream')}${scope.vhost ? ` in ${scope.vhost}` : ''}`)
			},
			empty: () => 'No super streams yet. A super stream spreads its messages over several streams.',
			columns: [
				{
					name: 'name',
					header: 'Name',
					showOnPhone: true,
					width: '32%',
					render: (td, s) => linkCell(td, s.name, link('stream', 'super-streams', s.vhost, s.name)),
				},
				!scope.vhost && session.vhosts.length > 1 && textColumn('vhost', 'Virtual host'),
				{
					name: 'state',
					header: 'State',
					showOnPhone: true,
					width: '148px',
					render: (td, s) =>
						updateBadge(
							td.firstElementChild ?? td.appendChild(statusBadge('idle', '')),
							...partitionStatus(s.partitions),
						),
				},
				session.nodes > 1 && textColumn('leaders', 'Leaders per node'),
				{
					name: 'partitions',
					header: 'Partitions',
					num: true,
					showOnPhone: true,
					render: (td, s) => numberCell(td, formatCount(s.partitions.length)),
				},
			],
		}),
		query,
		signal,
	)
	watch({ limit: 1 })
	main.classList.add('filled')
	main.append(
		h(
			'header.title',
			h('div', h('h1', 'Super streams'), subtitle),
			h(
				'div.actions',
				h('a.button', { href: '#/queues' }, 'Show queues'),
				h('a.button', { href: '#/kafka/groups' }, 'Show Kafka groups'),
				h('button.primary', { onclick: showAddSuperStreamDialog }, 'Add super stream'),
			),
		),
		h('div.filters', list.field),
		list.element,
	)
}
