package migrate

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/leveretmq/leveret/mgmt/api"
)

// broker is the management API of either broker.
type broker interface {
	// get decodes the response from a path below /api/ into result.
	get(ctx context.Context, path string, result any) error
}

// refusal is a refused request with this command's text. api.HasStatus finds its status.
type refusal struct {
	response *api.StatusError
	text     string
}

func (e *refusal) Error() string { return e.text }
func (e *refusal) Unwrap() error { return e.response }

// overview has the fields of /api/overview that describe a broker.
type overview struct {
	Node        string
	ClusterName string `json:"cluster_name"`
	Version     string `json:"rabbitmq_version"`
	Runtime     string `json:"erlang_full_version"`
	Listeners   []listener
	clusterID   string
}

func fetchOverview(ctx context.Context, b broker) (o overview, err error) {
	if err := b.get(ctx, "overview", &o); err != nil {
		return o, err
	}
	var globals []struct {
		Name  string
		Value json.RawMessage
	}
	err = b.get(ctx, "global-parameters", &globals)
	for _, g := range globals {
		if g.Name == "internal_cluster_id" {
			o.clusterID = string(g.Value)
		}
	}
	return o, err
}

// object names a queue, an exchange or a shovel.
type object struct{ VHost, Name string }

func (o object) String() string { return fmt.Sprintf("%q in vhost %q", o.Name, o.VHost) }

// table is a JSON object. RabbitMQ writes an empty one as a list.
type table map[string]any

// UnmarshalJSON implements json.Unmarshaler.
func (t *table) UnmarshalJSON(raw []byte) error {
	if string(raw) == "[]" {
		return nil
	}
	return json.Unmarshal(raw, (*map[string]any)(t))
}

// queueInfo is a row of /api/queues. Which figures it has depends on the query.
type queueInfo struct {
	object
	Type       string
	Exclusive  bool
	AutoDelete bool `json:"auto_delete"`
	Arguments  table
	Policy     table `json:"effective_policy_definition"`

	Messages   *int64 // ready and unacknowledged
	Ready      int64  `json:"messages_ready"`
	ReadyBytes int64  `json:"message_bytes_ready"`
	Consumers  int64
}

// length returns Messages, or 0 if that or q is nil.
func (q *queueInfo) length() int64 {
	if q == nil || q.Messages == nil {
		return 0
	}
	return *q.Messages
}

// The queries of /api/queues.
const (
	queueColumns = "columns=vhost,name,type,exclusive,auto_delete,arguments,effective_policy_definition"
	// withoutFigures reads only the metadata store, so it includes the queues that are down.
	withoutFigures = "disable_stats=true&" + queueColumns
	// withStatistics has figures that are as old as collect_statistics_interval on RabbitMQ, and current on Leveret.
	// If statistics are disabled, it still has the message counts.
	withStatistics = "enable_queue_totals=true&" + queueColumns + ",messages,messages_ready,message_bytes_ready,consumers"
	// withTotals bypasses RabbitMQ's statistics database. The count of a classic queue is current, and that of a quorum
	// queue is from its last tick, at most 5 s ago.
	withTotals = "disable_stats=true&enable_queue_totals=true&columns=vhost,name,messages"
)

func listQueues(ctx context.Context, b broker, query string) (map[object]*queueInfo, error) {
	var rows []*queueInfo
	err := b.get(ctx, "queues?"+query, &rows)
	all := make(map[object]*queueInfo, len(rows))
	for _, q := range rows {
		all[q.object] = q
	}
	return all, err
}
