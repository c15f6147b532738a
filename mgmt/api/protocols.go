package api

import "encoding/json"

// RetainedQuery is the request of GET mqtt/retained/{vhost}.
type RetainedQuery struct {
	Filter   string `query:"filter" empty:"ok" doc:"An MQTT topic filter."`
	After    string `query:"after" empty:"ok" doc:"The value of next in the previous response."`
	Limit    int    `query:"limit" default:"100" max:"1000"`
	Truncate *int   `query:"truncate" unit:"bytes" default:"1024" max:"2147483647" doc:"The most bytes of each payload."`
}

// RetainedMessages is a page of the retained messages that the user may read, with the totals of the virtual host.
type RetainedMessages struct {
	Items    []RetainedMessage `json:"items"`
	Next     *string           `json:"next" doc:"The value of after for the next page, or null at the end."`
	Count    int               `json:"count"`
	Bytes    int64             `json:"bytes"`
	Wills    int               `json:"wills"`
	MaxCount int               `json:"max_count"`
	MaxBytes int64             `json:"max_bytes"`
}

// RetainedMessage is the retained message of an MQTT topic.
type RetainedMessage struct {
	Topic      string `json:"topic"`
	QoS        int    `json:"qos"`
	Exchange   string `json:"exchange"`
	RoutingKey string `json:"routing_key"`
	ExpiresAt  *int64 `json:"expires_at"`
	Payload
}

// DeleteRetainedQuery is the request of DELETE mqtt/retained/{vhost}.
type DeleteRetainedQuery struct {
	Filter string `query:"filter" doc:"An MQTT topic filter. It is required."`
	DryRun bool   `query:"dry_run"`
}

// DeletedRetained is the response to a DeleteRetainedQuery.
type DeletedRetained struct {
	Deleted int  `json:"deleted"`
	Refused int  `json:"refused" doc:"The messages that the user may read, but not delete."`
	DryRun  bool `json:"dry_run"`
}

// Subscription is a row of GET connections/{connection}/subscriptions, for MQTT and STOMP.
type Subscription struct {
	Destination       string  `json:"destination"`
	Queue             string  `json:"queue"`
	ID                *string `json:"id"`
	Ack               *string `json:"ack"`
	QoS               *int    `json:"qos" doc:"Null for STOMP."`
	NoLocal           bool    `json:"no_local"`
	RetainAsPublished bool    `json:"retain_as_published"`
}

// ConnectionSession is a row of GET amqp10/sessions.
type ConnectionSession struct {
	ConnectionName string `json:"connection_name"`
	ContainerID    string `json:"container_id"`
	User           string `json:"user"`
	VHost          string `json:"vhost"`
	Node           string `json:"node"`
	AMQP10Session
}

// AMQP10Session is a row of RabbitMQ's GET /api/connections/{connection}/sessions.
type AMQP10Session struct {
	ChannelNumber               uint16         `json:"channel_number"`
	HandleMax                   uint32         `json:"handle_max"`
	NextIncomingID              uint32         `json:"next_incoming_id"`
	IncomingWindow              uint32         `json:"incoming_window"`
	NextOutgoingID              uint32         `json:"next_outgoing_id"`
	RemoteIncomingWindow        uint32         `json:"remote_incoming_window"`
	RemoteOutgoingWindow        uint32         `json:"remote_outgoing_window"`
	OutgoingUnsettledDeliveries int            `json:"outgoing_unsettled_deliveries"`
	IncomingLinks               []IncomingLink `json:"incoming_links"`
	OutgoingLinks               []OutgoingLink `json:"outgoing_links"`
}

// IncomingLink is a link on which a client publishes.
type IncomingLink struct {
	Handle              uint32          `json:"handle"`
	LinkName            string          `json:"link_name"`
	SndSettleMode       string          `json:"snd_settle_mode"`
	TargetAddress       *string         `json:"target_address" doc:"Null for the anonymous terminus."`
	MaxMessageSize      json.RawMessage `json:"max_message_size" type:"integer,string" doc:"Bytes, or unlimited."`
	DeliveryCount       uint32          `json:"delivery_count"`
	Credit              uint32          `json:"credit"`
	UnconfirmedMessages int             `json:"unconfirmed_messages"`
}

// OutgoingLink is a link on which a client consumes.
type OutgoingLink struct {
	Handle              uint32          `json:"handle"`
	LinkName            string          `json:"link_name"`
	SourceAddress       string          `json:"source_address"`
	QueueName           string          `json:"queue_name"`
	SendSettled         bool            `json:"send_settled"`
	MaxMessageSize      json.RawMessage `json:"max_message_size" type:"integer,string" doc:"Bytes, or unlimited."`
	Filter              []LinkFilter    `json:"filter"`
	DeliveryCount       uint32          `json:"delivery_count"`
	Credit              uint32          `json:"credit"`
	UnsettledDeliveries int             `json:"unsettled_deliveries"`
}

// LinkFilter is a filter of an OutgoingLink.
type LinkFilter struct {
	Name       string          `json:"name"`
	Descriptor json.RawMessage `json:"descriptor"`
	Value      json.RawMessage `json:"value" doc:"As in RabbitMQ, a map is a list of keys and values."`
}
