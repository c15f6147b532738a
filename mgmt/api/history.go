package api

import "encoding/json"

// HistoryRequest is the request of PUT queues/{vhost}/{queue}/history. An absent setting keeps its present value.
type HistoryRequest struct {
	IDBy       string `json:"id_by,omitzero" doc:"By default, message-id."`
	KeyBy      string `json:"key_by,omitzero"`
	Stream     string `json:"stream,omitzero" doc:"By default, the name of the queue followed by .history."`
	MaxAge     string `json:"max_age,omitzero" doc:"The retention of a new stream; by default, 7D."`
	Celery     bool   `json:"celery,omitzero" doc:"Makes the defaults id-by correlation-id, task-events celeryev and schedule-header eta."`
	TaskEvents string `json:"task_events,omitzero"`
	Bodies     string `json:"bodies,omitzero" doc:"all or failed."`
	DryRun     bool   `json:"dry_run,omitzero"`
}

// HistorySetup is the response to a HistoryRequest. After a dry run, it describes what the request would do.
type HistorySetup struct {
	DryRun bool           `json:"dry_run"`
	IDBy   string         `json:"id_by"`
	Stream HistoryStream  `json:"stream"`
	Policy *HistoryPolicy `json:"policy" doc:"Null if the queue has no policy and needs none."`
}

// HistoryStream is the stream of a HistorySetup.
type HistoryStream struct {
	Name   string  `json:"name"`
	Action string  `json:"action" doc:"created or unchanged."`
	MaxAge *string `json:"max_age"`
}

// HistoryPolicy is the policy of a HistorySetup.
type HistoryPolicy struct {
	Name       string          `json:"name"`
	Action     string          `json:"action" doc:"created, updated or unchanged."`
	CopiedFrom *string         `json:"copied_from" doc:"The policy that the new one replaces for this queue."`
	Pattern    string          `json:"pattern"`
	ApplyTo    string          `json:"apply-to"`
	Priority   int64           `json:"priority"`
	Definition json.RawMessage `json:"definition" type:"object"`
}
