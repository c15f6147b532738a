// Tells the kinds of consumers apart.
import { link } from './location.js'

/**
 * Reports whether an entry of consumer_details uses the stream protocol, which has no channels.
 * @param {{channel_details: Record<string, any>, link_credit?: number, protocol?: string}} c
 */
export const isSubscription = c => c.channel_details.number === 0 && !isLink(c) && !c.protocol

/**
 * Reports whether an entry of consumer_details is an AMQP 1.0 link. Its channel is a session, which may have number 0.
 * @param {{link_credit?: number}} c
 */
export const isLink = c => c.link_credit !== undefined

/**
 * Reports whether an entry of consumer_details is a local shovel or federation link, which has no connection.
 * @param {any} c
 */
export const isDirect = c => c.protocol === 'Direct 0-9-1'

/**
 * Returns the address of the page that shows a consumer's connection, shovel or federation link.
 * @param {any} c
 */
export function clientLink(c) {
	const name = c.channel_details.connection_name
	if (!isDirect(c)) return link('connections', name)
	// The name lacks the link's virtual host, so it can only filter the list.
	const [, shovel, upstream] = /^Shovel (.*)|upstream: (.*?), (?:queue|exchange): /s.exec(name) ?? []
	return '#/shovels?' + new URLSearchParams({ name: shovel ?? upstream ?? '' })
}
