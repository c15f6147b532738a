package api

import "encoding/json"

// Faults is the response of GET faults/{vhost}, with the sums of all nodes that are in testing mode.
type Faults struct {
	Rules      []FaultRule `json:"rules"`
	HeaderHits int64       `json:"header_hits" doc:"The faults that the header x-fault has caused."`
	Nodes      []string    `json:"nodes"`
}

// FaultRule is a fault rule with its counters.
type FaultRule struct {
	Name    string          `json:"name"`
	Value   json.RawMessage `json:"value"`
	Matches int64           `json:"matches"`
	Hits    int64           `json:"hits"`
	Error   *string         `json:"error" doc:"Why the rule is invalid."`
}

// ClockAdvance is the request of POST clock/advance.
type ClockAdvance struct {
	Millis int64 `json:"ms" unit:"milliseconds" min:"0" max:"315360000000" invalid:"must be an integer from 0 to 315360000000, or a duration such as 1h30m"`

	WaitMillis *int64 `json:"consumer_wait_ms,omitzero" unit:"milliseconds" min:"0" max:"60000" invalid:"must be an integer from 0 to 60000, or a duration such as 5s" doc:"How long to wait for a consumer to acknowledge or reject its next delivery. The default is 1000."`
}

// Clock is the response to a ClockAdvance.
type Clock struct {
	Now          int64 `json:"now"`
	OffsetMillis int64 `json:"offset_ms" doc:"How far the broker's clock is ahead of the system's."`
}

// ProfileQuery is the request of GET profile.
type ProfileQuery struct {
	Seconds int `query:"seconds" unit:"seconds" default:"10" max:"60"`
}

// LogQuery is the request of GET logs.
type LogQuery struct {
	Level string `query:"level" doc:"debug, info, warning or error. The default is info."`
}

// WatchQuery is the request of GET watch.
type WatchQuery struct {
	VHost     string `query:"vhost"`
	Name      string `query:"name" empty:"ok"`
	UseRegex  bool   `query:"use_regex"`
	Show      string `query:"show" doc:"Selects queues by their state."`
	Breakdown bool   `query:"breakdown" doc:"Adds the connections by protocol and the links to the sums."`
	Sort      string `query:"sort"`
	Desc      string `query:"desc" type:"integer" doc:"1 reverses the order."`
	From      int    `query:"from" max:"2147483648"`
	Limit     string `query:"limit" type:"integer"`
	Queue     string `query:"queue" doc:"VHOST/NAME of a queue to report in addition to the rows."`
	Once      bool   `query:"once" doc:"Sends one JSON response instead of events."`
}

// Credentials is the request of POST session.
type Credentials struct {
	Username string `json:"username" empty:"ok"`
	Password string `json:"password" empty:"ok"`
}

// Session describes the current user to the management UI.
type Session struct {
	Name        string           `json:"name"`
	Tags        []string         `json:"tags"`
	CSRF        string           `json:"csrf" doc:"The token that a write with the session cookie must send."`
	Node        string           `json:"node"`
	Version     string           `json:"version"`
	Permissions []Permission     `json:"permissions"`
	VHosts      []string         `json:"vhosts"`
	Nodes       int              `json:"nodes"`
	AMQP        *SessionListener `json:"amqp,omitzero" doc:"An AMQP listener of the node, if it has one."`
}

// SessionListener is the part of a connection URL that a user cannot derive from that of the management UI.
type SessionListener struct {
	Scheme string `json:"scheme"`
	Port   int    `json:"port"`
}

// Permission has a user's patterns in one virtual host.
type Permission struct {
	VHost     string `json:"vhost"`
	Configure string `json:"configure"`
	Write     string `json:"write"`
	Read      string `json:"read"`
}

// LogoutQuery is the request of DELETE session.
type LogoutQuery struct {
	Provider bool `query:"provider" doc:"Responds with 200 and logout_url if the identity provider has a login to end."`
}

// SignOn is the response of GET sign-on: the login methods that the management UI offers.
type SignOn struct {
	Passwords    bool       `json:"passwords"`
	Providers    []Provider `json:"ways"`
	IdPInitiated bool       `json:"idp_initiated"`
}

// Provider is an identity provider.
type Provider struct {
	Name  string `json:"name"`
	Label string `json:"label"`
}
