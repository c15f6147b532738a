package ctl

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// streamClientCommands returns the commands for the clients of the stream protocol. rabbitmqctl has
// them too.
func streamClientCommands() (all []command) {
	for _, l := range streamListings() {
		all = append(all, l.command())
	}
	return append(all, command{
		use:   "activate_stream_consumer --stream STREAM --reference NAME",
		short: "No effect: a consumer group always activates a consumer automatically",
		long: "The command checks that the group exists. If a consumer does not respond when it is deactivated, " +
			"the node closes its connection after 60 s and activates the next consumer.",
		flags: func(f *pflag.FlagSet) action { return referenceFlags(f).activate },
	})
}

func streamListings() []listing {
	client := []column{{name: "stream", field: "queue.name"}, {name: "connection_pid", field: "connection_details.name"},
		{name: "node", field: "connection_details.node"}}
	return []listing{
		{
			name:    "list_stream_connections",
			short:   "List stream protocol connections",
			example: "list_stream_connections conn_name user subscriptions",
			banner:  "Listing stream connections ...",
			rows:    streamConnections, columns: streamConnectionColumns(), defaults: "node conn_name",
		},
		{
			name:    "list_stream_consumers",
			short:   "List the stream protocol consumers in a virtual host",
			example: "list_stream_consumers stream offset offset_lag",
			banner:  "Listing stream consumers ...",
			rows:    streamConsumers,
			columns: slices.Concat(client, plainColumns("subscription_id offset offset_lag credits active activity_status"),
				[]column{{name: "messages_consumed", field: "consumed"}, {name: "properties", field: "properties", shape: shapeMap}}),
			defaults: "subscription_id stream messages_consumed offset offset_lag credits active activity_status properties",
		},
		{
			name:    "list_stream_publishers",
			short:   "List the stream protocol publishers in a virtual host",
			example: "list_stream_publishers stream reference messages_confirmed",
			banner:  "Listing stream publishers ...",
			rows:    func(r *run) ([]Table, error) { return r.listInVHost("publishers") },
			columns: slices.Concat(client, plainColumns("publisher_id reference"), []column{
				{name: "messages_published", field: "published"}, {name: "messages_confirmed", field: "confirmed"},
				{name: "messages_errored", field: "errored"}}),
			defaults: "publisher_id stream reference messages_published messages_confirmed messages_errored",
		},
		{
			name:    "list_stream_consumer_groups",
			short:   "List the single active consumer groups of the streams in a virtual host",
			example: "list_stream_consumer_groups --vhost shop",
			banner:  "Listing stream consumer groups ...",
			rows:    consumerGroups, columns: plainColumns("stream reference partition_index consumers"),
			defaults: "stream reference partition_index consumers",
		},
		{
			name:    "list_stream_group_consumers",
			short:   "List the consumers of a single active consumer group",
			example: "list_stream_group_consumers --stream events --reference billing",
			banner:  "Listing group consumers ...",
			flags:   func(f *pflag.FlagSet, l *listing) { l.rows = referenceFlags(f).consumers },
			columns: append(plainColumns("subscription_id state"),
				column{name: "connection_name", field: "connection_details.name"}),
			defaults: "subscription_id connection_name state",
		},
	}
}

func streamConnectionColumns() []column {
	return append(plainColumns(`auth_mechanism connected_at frame_max node peer_port port ssl ssl_cipher ssl_hash
		ssl_key_exchange ssl_protocol peer_cert_issuer peer_cert_subject peer_cert_validity subscriptions user vhost`),
		column{name: "conn_name", field: "name"}, column{name: "connection_state", field: "state"},
		column{name: "heartbeat", field: "timeout"},
		column{name: "peer_host", field: "peer_host", shape: shapeAddress},
		column{name: "host", field: "host", shape: shapeAddress},
		column{name: "client_properties", field: "client_properties", shape: shapeTable})
}

// listInVHost lists the publishers or consumers of the selected virtual host. As in RabbitMQ, a
// missing virtual host is empty.
func (r *run) listInVHost(what string) ([]Table, error) {
	rows, err := r.list(api.Path("stream", what, r.vhost))
	if api.HasStatus(err, http.StatusNotFound) {
		return nil, nil
	}
	return rows, err
}

func streamConsumers(r *run) ([]Table, error) { return r.listInVHost("consumers") }

// streamConnections returns the connections, each with the number of its subscriptions.
func streamConnections(r *run) ([]Table, error) {
	connections, err := r.list("stream/connections")
	if err != nil {
		return nil, err
	}
	consumers, err := r.list("stream/consumers?columns=connection_details")
	subscriptions := map[[2]string]int{}
	for _, k := range consumers {
		subscriptions[[2]string{k.text("connection_details.node"), k.text("connection_details.name")}]++
	}
	for i, c := range connections {
		connections[i] = append(c, Pair{"subscriptions", subscriptions[[2]string{c.text("node"), c.text("name")}]})
	}
	return connections, err
}

// groupKey identifies a single active consumer group within a virtual host.
type groupKey struct{ stream, reference string }

// groupMembers returns the single active consumers of the selected virtual host, by group.
func (r *run) groupMembers() (map[groupKey][]Table, error) {
	consumers, err := streamConsumers(r)
	groups := map[groupKey][]Table{}
	for _, k := range consumers {
		if k.text("activity_status") != "up" {
			key := groupKey{k.text("queue.name"), k.text("properties.name")}
			groups[key] = append(groups[key], k)
		}
	}
	return groups, err
}

func consumerGroups(r *run) (rows []Table, err error) {
	groups, err := r.groupMembers()
	if err != nil || len(groups) == 0 {
		return nil, err
	}
	var superStreams []api.SuperStream
	err = r.get(api.Path("stream", "super-streams", r.vhost), &superStreams)
	indexes := map[[2]string]int{} // by super stream and partition
	for _, s := range superStreams {
		for i, p := range s.Partitions {
			indexes[[2]string{s.Name, p.Name}] = i
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(groups), func(x, y groupKey) int {
		return cmp.Or(strings.Compare(x.stream, y.stream), strings.Compare(x.reference, y.reference))
	}) {
		index, partitioned := indexes[[2]string{groups[key][0].text("properties.super-stream"), key.stream}]
		if !partitioned {
			index = -1
		}
		rows = append(rows, Table{{"stream", key.stream}, {"reference", key.reference}, {"partition_index", index},
			{"consumers", len(groups[key])}})
	}
	return rows, err
}

// consumers returns the members of the group.
func (k *groupKey) consumers(r *run) ([]Table, error) {
	if err := k.require(r); err != nil {
		return nil, err
	}
	groups, err := r.groupMembers()
	members := groups[*k]
	if err == nil && len(members) == 0 {
		err = failed(exitUnavailable, "The group does not exist")
	}
	for i, m := range members {
		state := "waiting (connected)" // a member that loses its connection leaves the group
		if m.get("active") == true {
			state = "active (connected)"
		}
		members[i] = append(m, Pair{"state", state})
	}
	return members, err
}

func (k *groupKey) activate(r *run) error {
	r.banner("Activating a consumer in the group ...")
	_, err := k.consumers(r)
	if err == nil {
		r.printDone("OK")
	}
	return err
}

// erlangMap formats a table of strings as an Erlang map of binaries, sorted by key.
func erlangMap(t Table) string {
	pairs := make([]string, len(t))
	for i, p := range t {
		pairs[i] = fmt.Sprintf("<<%q>> => <<%q>>", p.Name, fmt.Sprint(p.Value))
	}
	slices.Sort(pairs)
	return "#{" + strings.Join(pairs, ",") + "}"
}
