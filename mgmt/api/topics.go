package api

// TopicQuery selects one of a super stream and a stream that have the same name.
type TopicQuery struct {
	SuperStream *bool `json:"-" query:"super_stream" doc:"By default, a super stream hides a stream of the same name."`
}

// TopicBrowseQuery is the request of GET streams/{vhost}/{name}/messages.
type TopicBrowseQuery struct {
	TopicQuery
	Before    string `query:"before" empty:"ok" doc:"The value of next in the previous response."`
	Until     Time   `query:"until"`
	Partition string `query:"partition" type:"integer"`
	Excerpt
	Text    string  `query:"text" doc:"Selects the messages whose payload contains this string."`
	Headers Headers `query:"header" doc:"header.NAME=VALUE selects messages whose header NAME has the value VALUE."`
}

// TopicMessages lists the messages of all partitions, newest first.
type TopicMessages struct {
	Items       []TopicMessage `json:"items"`
	Next        *string        `json:"next" doc:"The value of before for the next page, or null at the end."`
	Scanned     int            `json:"scanned"`
	Unavailable []int          `json:"unavailable" doc:"The partitions that could not be read."`
	Refused     []int          `json:"refused" doc:"The partitions on which the user lacks the read permission."`
}

// TopicMessage is a message of a partition.
type TopicMessage struct {
	Message
	Partition int    `json:"partition"`
	Stream    string `json:"stream"`
	StoredAt  int64  `json:"stored_at"`
}
