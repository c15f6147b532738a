package api

// OffsetReset is the request of POST queues/{vhost}/{queue}/reset-offset.
type OffsetReset struct {
	Reference string `json:"reference" doc:"The name under which a consumer has stored the offset."`
}

// OffsetRange is a row of GET queues/{vhost}/{queue}/lost-messages.
type OffsetRange struct {
	FirstOffset uint64 `json:"first_offset"`
	EndOffset   uint64 `json:"end_offset" doc:"The offset after the last."`
}

// SkipQuery is the request of DELETE queues/{vhost}/{queue}/lost-messages. It needs both parameters.
type SkipQuery struct {
	FirstOffset *uint64 `query:"first_offset" invalid:"first_offset and end_offset must be offsets, and first_offset must be the lower one"`
	EndOffset   uint64  `query:"end_offset" invalid:"first_offset and end_offset must be offsets, and first_offset must be the lower one"`
}

// SuperStream is a row of GET /api/stream/super-streams.
type SuperStream struct {
	Name       string                 `json:"name"`
	VHost      string                 `json:"vhost"`
	Partitions []SuperStreamPartition `json:"partitions"`
}

// SuperStreamPartition has the fields of a stream that every node knows.
type SuperStreamPartition struct {
	Name       string `json:"name"`
	BindingKey string `json:"binding_key"`
	Replicas
	Availability string `json:"availability" doc:"ok, degraded or down."`
}

// Replicas names the nodes of a stream.
type Replicas struct {
	Leader  *string  `json:"leader"`
	Members []string `json:"members"`
	Online  []string `json:"online"`
}

// TrackingQuery is the request of GET /api/stream/{vhost}/{queue}/tracking.
type TrackingQuery struct {
	Type  string `query:"type" doc:"offset, writer or all."`
	Limit int    `query:"limit" default:"2147483647" max:"2147483647"`
}

// Tracking has the stored offsets and the publishing IDs of a stream, by reference.
type Tracking struct {
	Offsets     map[string]uint64 `json:"offsets,omitzero"`
	AMQPOffsets map[string]uint64 `json:"amqp_offsets,omitzero"`
	Writers     map[string]uint64 `json:"writers,omitzero"`
}
