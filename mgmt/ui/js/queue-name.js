// Readable names for the queues of MQTT sessions, whose common prefix would fill a column.

/**
 * Returns the MQTT session that a queue belongs to, or null.
 * @param {string} queue
 */
export function mqttSession(queue) {
	const match = /^mqtt-subscription-(.+)qos([01])$/s.exec(queue)
	return match && { clientId: match[1], qos: match[2] }
}

/** Returns the name of a queue for a list that has no column for its type. */
export function queueLabel(/** @type {string} */ queue) {
	const session = mqttSession(queue)
	return session ? `${session.clientId} (MQTT)` : queue
}
