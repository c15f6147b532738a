package amqp

import (
	"github.com/leveretmq/leveret/amqp/wire"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Class and method IDs of AMQP 0-9-1, for code that has no decoded method.
const (
	classConnection = 10
	classChannel    = 20
	classExchange   = 40
	classQueue      = 50
	classBasic      = 60

	connectionClose   = 50
	connectionCloseOk = 51
	channelClose      = 40
	channelCloseOk    = 41
	basicPublish      = 40
	basicAck          = 80
)

// dispatch runs the handler of a method. An error closes the channel or the connection, depending
// on its reply code (see conn.fail).
func (ch *channel) dispatch(m wire.Method) error {
	switch m := m.(type) {
	case *wire.ChannelOpen:
		return message.Errorf(message.ChannelError, "second 'channel.open' seen")
	case *wire.ChannelClose:
		ch.closedByClient()
	case *wire.ChannelFlow:
		return ch.flow(m)
	case *wire.AccessRequest: // removed in AMQP 0-9-1, but RabbitMQ still replies
		ch.send(&wire.AccessRequestOk{Ticket: 1})
	case *wire.ConfirmSelect:
		return ch.confirmSelect(m)
	case *wire.TxSelect:
		return ch.txSelect()
	case *wire.TxCommit:
		return ch.txCommit(m)
	case *wire.TxRollback:
		return ch.txRollback()
	default:
		if class, _ := m.ID(); class == classBasic {
			return ch.dispatchBasic(m)
		}
		return ch.dispatchTopology(m)
	}
	return nil
}

// dispatchBasic runs the handlers of class basic, except for publish and ack, which handleMethod
// calls directly.
func (ch *channel) dispatchBasic(m wire.Method) error {
	if ch.muted { // the client has closed the connection; only its publishes are still handled
		return nil
	}
	switch m := m.(type) {
	case *wire.BasicNack:
		return ch.settle(m.DeliveryTag, m.Multiple, rejectKind(m.Requeue, queue.Nack))
	case *wire.BasicReject:
		return ch.settle(m.DeliveryTag, false, rejectKind(m.Requeue, queue.Reject))
	case *wire.BasicQos:
		return ch.qos(m)
	case *wire.BasicConsume:
		return ch.consume(m)
	case *wire.BasicCancel:
		ch.cancel(m)
	case *wire.BasicGet:
		return ch.get(m)
	case *wire.BasicRecover:
		return ch.recover(m.Requeue, &wire.BasicRecoverOk{})
	case *wire.BasicRecoverAsync:
		return ch.recover(m.Requeue, nil)
	default:
		return errUnimplemented()
	}
	return nil
}

// dispatchTopology runs the handlers of classes exchange and queue.
func (ch *channel) dispatchTopology(m wire.Method) error {
	switch m := m.(type) {
	case *wire.ExchangeDeclare:
		ch.exchangeDeclare(m)
	case *wire.ExchangeDelete:
		ch.exchangeDelete(m)
	case *wire.ExchangeBind:
		ch.exchangeBind(m)
	case *wire.ExchangeUnbind:
		ch.exchangeUnbind(m)
	case *wire.QueueDeclare:
		ch.queueDeclare(m)
	case *wire.QueueBind:
		return ch.queueBind(m)
	case *wire.QueueUnbind:
		return ch.queueUnbind(m)
	case *wire.QueuePurge:
		return ch.queuePurge(m)
	case *wire.QueueDelete:
		return ch.queueDelete(m)
	default:
		return errUnimplemented()
	}
	return nil
}

// errUnimplemented returns RabbitMQ's error for a method that only servers may send.
func errUnimplemented() error { return message.Errorf(message.CommandInvalid, "unimplemented method") }

// rejectKind returns the queue command for basic.nack or basic.reject: requeued
// (queue.Nack or queue.Reject) with requeue=true, otherwise queue.Discard.
func rejectKind(requeue bool, requeued queue.Kind) queue.Kind {
	if requeue {
		return requeued
	}
	return queue.Discard
}

// flow handles channel.flow. As in RabbitMQ, a client cannot stop its deliveries
// with active=false.
func (ch *channel) flow(m *wire.ChannelFlow) error {
	if !m.Active {
		return message.Errorf(message.NotImplemented, "active=false")
	}
	ch.send(&wire.ChannelFlowOk{Active: true})
	return nil
}
