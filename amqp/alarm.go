package amqp

import "github.com/leveretmq/leveret/amqp/wire"

// mustBlockPublish reports whether a publish has to wait. There are two reasons:
//
//   - An earlier method on the channel has no reply yet. The message might be routed to a queue
//     that is not on disk yet, and could be confirmed too early.
//   - An alarm is raised. The first publish during an alarm makes the server send
//     connection.blocked. RabbitMQ then stops reading from the connection; here only its publishes
//     wait.
func (ch *channel) mustBlockPublish() bool {
	if len(ch.park.replies) > 0 {
		return true
	}
	alarm := ch.conn.alarm()
	if alarm == "" {
		return false
	}
	ch.park.blocked = true
	c := ch.conn
	if !c.blocked.Load() && c.peer.can.blocked {
		c.send(0, &wire.ConnectionBlocked{Reason: alarm})
	}
	c.blocked.Store(true)
	return true
}

// unblock sends connection.unblocked if the connection was blocked and the alarm has cleared.
func (c *conn) unblock() {
	if !c.blocked.Load() || c.alarm() != "" {
		return
	}
	c.blocked.Store(false)
	if c.peer.can.blocked {
		c.send(0, &wire.ConnectionUnblocked{})
	}
}
