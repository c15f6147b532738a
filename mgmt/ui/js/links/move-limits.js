// A shovel is a consumer and a publisher, so a move by shovel is subject to everything that limits those.
import { formatCount, formatDuration, formatRateLimit, pluralize } from '../format.js'

/**
 * @typedef {{
 *   name: string,
 *   type: string,
 *   state: string,
 *   auto_delete: boolean,
 *   exclusive: boolean,
 *   arguments: Record<string, any>,
 *   consumers: number,
 *   exclusive_consumer_tag?: string | null,
 *   messages_ready: number,
 *   messages_unacknowledged: number,
 *   messages_delayed?: number,
 *   work?: import('../pages/queue-work.js').Work,
 * }} Queue
 */

export const queueColumns =
	'name,type,state,auto_delete,exclusive,arguments,consumers,exclusive_consumer_tag,messages_ready,' +
	'messages_unacknowledged,messages_delayed,work'

/**
 * Returns why a shovel cannot or must not read a queue, or "".
 * @param {Queue} q
 */
export function whyNotMovable(q) {
	const advice = 'Move its messages to another queue in this virtual host first.'
	if (q.exclusive) return `${q.name} is exclusive, so only its own connection can read it.`
	if (q.auto_delete && !q.consumers)
		return `${q.name} is auto-delete, so the end of the move would delete it with any messages left. ${advice}`
	return ''
}

/**
 * Returns a sentence for everything in the source queue that slows or holds a move.
 * @param {Queue} q
 */
export function sourceDelays(q) {
	const { name, consumers, work } = q
	const { limits, groups } = work ?? {}
	const rate = limits?.rate
	const duration = rate ? ((q.messages_ready - rate.burst) * rate.period_ms) / rate.count : 0
	return [
		q.state === 'paused' && `${name} is paused. The move starts when you resume it.`,
		q.exclusive_consumer_tag
			? `${name} has an exclusive consumer. The move starts when that consumer stops.`
			: consumers > 0 &&
				(q.arguments['x-single-active-consumer']
					? `${name} has a single active consumer. The move waits behind ${pluralize(consumers, 'consumer')}.`
					: `The move shares the messages with ${pluralize(consumers, 'consumer')}. ` +
						'Consumers with a priority above 0 are served first.'),
		rate &&
			`The rate limit of ${formatRateLimit(rate.count, rate.period_ms)} applies` +
				(duration >= 1000 ? `, so the move takes at least ${formatDuration(duration)}.` : '.'),
		limits?.max_in_flight &&
			`The concurrency limit of ${pluralize(limits.max_in_flight, 'message')} applies, ` +
				`with ${formatCount(work?.in_flight ?? 0)} in flight now.`,
		groups?.mode === 'ordered'
			? 'Each ordered group moves one message at a time, and waits for its unacknowledged or retrying message.'
			: groups?.max_in_flight &&
				`Each group moves at most ${pluralize(groups.max_in_flight, 'message')} at a time.`,
		groups?.rate &&
			`The rate limit of ${formatRateLimit(groups.rate.count, groups.rate.period_ms)} per group applies.`,
	].filter(text => typeof text === 'string')
}
