package broker

import "github.com/leveretmq/leveret/internal/message"

// The requests below are the arguments of Session's topology methods. Their fields follow AMQP
// 0-9-1, whose front end converts a decoded method by casting its pointer, without a copy.

// Request is a pointer to one of the request types. Session.Preauthorize takes it.
type Request interface{ isRequest() }

// ExchangeDeclare declares an exchange.
type ExchangeDeclare struct {
	Exchange   string
	Type       string
	Passive    bool
	Durable    bool
	AutoDelete bool
	Internal   bool
	NoWait     bool
	Arguments  message.Table
}

// ExchangeDelete deletes an exchange.
type ExchangeDelete struct {
	Exchange string
	IfUnused bool
	NoWait   bool
}

// ExchangeBind binds an exchange to an exchange.
type ExchangeBind struct {
	Destination string
	Source      string
	RoutingKey  string
	NoWait      bool
	Arguments   message.Table
}

// ExchangeUnbind removes a binding of an exchange.
type ExchangeUnbind struct {
	Destination string
	Source      string
	RoutingKey  string
	NoWait      bool
	Arguments   message.Table
}

// QueueDeclare declares a queue.
type QueueDeclare struct {
	Queue      string
	Passive    bool
	Durable    bool
	Exclusive  bool
	AutoDelete bool
	NoWait     bool
	Arguments  message.Table
}

// QueueDelete deletes a queue.
type QueueDelete struct {
	Queue    string
	IfUnused bool
	IfEmpty  bool
	NoWait   bool
}

// QueuePurge removes the ready messages of a queue.
type QueuePurge struct {
	Queue  string
	NoWait bool
}

// QueueBind binds a queue to an exchange.
type QueueBind struct {
	Queue      string
	Exchange   string
	RoutingKey string
	NoWait     bool
	Arguments  message.Table
}

// QueueUnbind removes a binding of a queue.
type QueueUnbind struct {
	Queue      string
	Exchange   string
	RoutingKey string
	Arguments  message.Table
}

// QueueConsume names the queue of a new consumer.
type QueueConsume struct{ Queue string }

// QueueGet names the queue from which a client gets one message.
type QueueGet struct{ Queue string }

func (*ExchangeDeclare) isRequest() {}
func (*ExchangeDelete) isRequest()  {}
func (*ExchangeBind) isRequest()    {}
func (*ExchangeUnbind) isRequest()  {}
func (*QueueDeclare) isRequest()    {}
func (*QueueDelete) isRequest()     {}
func (*QueuePurge) isRequest()      {}
func (*QueueBind) isRequest()       {}
func (*QueueUnbind) isRequest()     {}
func (*QueueConsume) isRequest()    {}
func (*QueueGet) isRequest()        {}
