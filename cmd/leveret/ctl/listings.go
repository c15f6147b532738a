package ctl

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
)

// listing is a command that prints a table.
type listing struct {
	name, short       string
	example           string
	banner            string // %s stands for the virtual host
	timeout           bool   // print the timeout before the banner, as RabbitMQ does
	path              func(*run) string
	rows              func(*run) ([]Table, error) // replaces path; the listing is then printed in a box
	unboxed           bool                        // print the result of rows like that of path
	columns           []column
	defaults          string                         // default columns; "" means that the columns cannot be selected
	flags             func(*pflag.FlagSet, *listing) // declares flags, and sets the fields that depend on them
	allColumns        bool
	filter            queueFilter
	allowMissingVHost bool // treat a missing virtual host as empty
}

// plainColumns returns columns that have the same names as their API fields.
func plainColumns(names string) []column {
	var all []column
	for _, name := range strings.Fields(names) {
		all = append(all, column{name: name, field: name})
	}
	return all
}

// inVHost returns a path function for a collection in the selected virtual host.
func inVHost(of string) func(*run) string {
	return func(r *run) string { return api.Path(of, r.vhost) }
}

// fixedPath returns a path function for a collection that does not depend on the virtual host.
func fixedPath(of string) func(*run) string { return func(*run) string { return of } }

// listings returns all listings. Scripts parse their output more than any other, so it must match
// RabbitMQ's.
func listings() []listing {
	return slices.Concat(messagingListings(), amqp10Listings(), mqttListings(), stompListings(),
		administrationListings())
}

// messagingListings returns the listings of the topology and of the clients that use it.
func messagingListings() []listing {
	return []listing{
		{
			name:    "list_queues",
			short:   "List the queues in a virtual host",
			example: "list_queues name type messages consumers --vhost shop",
			banner:  "Listing queues for vhost %s ...",
			timeout: true, path: inVHost("queues"),
			columns: queueColumns(), defaults: "name messages", flags: queueFlags, allowMissingVHost: true,
		},
		{
			name:    "list_exchanges",
			short:   "List the exchanges in a virtual host",
			example: "list_exchanges name type durable",
			banner:  "Listing exchanges for vhost %s ...",
			path:    inVHost("exchanges"),
			columns: append(plainColumns("name type durable auto_delete internal policy messages_delayed"),
				column{name: "arguments", field: "arguments", shape: shapeTable}),
			defaults: "name type", allowMissingVHost: true,
		},
		{
			name:              "list_bindings",
			short:             "List the bindings in a virtual host",
			example:           "list_bindings source_name destination_name routing_key",
			banner:            "Listing bindings for vhost %s...",
			path:              inVHost("bindings"),
			columns:           bindingColumns(),
			defaults:          "source_name source_kind destination_name destination_kind routing_key arguments",
			allowMissingVHost: true,
		},
		{
			name:              "list_consumers",
			short:             "List the consumers in a virtual host",
			example:           "list_consumers queue_name consumer_tag prefetch_count",
			banner:            "Listing consumers in vhost %s ...",
			path:              inVHost("consumers"),
			columns:           consumerColumns(),
			defaults:          "queue_name channel_pid consumer_tag ack_required prefetch_count active arguments",
			allowMissingVHost: true,
		},
		{
			name:    "list_connections",
			short:   "List client connections",
			example: "list_connections name user state",
			banner:  "Listing connections ...",
			path:    fixedPath("connections"),
			columns: connectionColumns(), defaults: "user peer_host peer_port state",
		},
		{
			name:    "list_channels",
			short:   "List channels",
			example: "list_channels name messages_unacknowledged",
			banner:  "Listing channels ...",
			path:    fixedPath("channels"),
			columns: channelColumns(), defaults: "pid user consumer_count messages_unacknowledged",
		},
	}
}

// administrationListings returns the listings of virtual hosts, users, policies and node settings.
func administrationListings() []listing {
	return []listing{
		{
			name:    "list_vhosts",
			short:   "List virtual hosts",
			example: "list_vhosts name description",
			banner:  "Listing vhosts ...",
			path:    fixedPath("vhosts"),
			columns: append(plainColumns("name tracing description default_queue_type"),
				column{name: "protected_from_deletion", field: "protected_from_deletion", fixed: false},
				column{name: "tags", field: "tags", shape: shapeList},
				column{name: "metadata", field: "metadata", shape: shapeJSON},
				column{name: "cluster_state", field: "cluster_state", shape: shapeNodeStates}), defaults: "name",
		},
		{
			name:    "list_users",
			short:   "List users and their tags",
			banner:  "Listing users ...",
			path:    fixedPath("users"),
			columns: []column{{name: "user", field: "name"}, {name: "tags", field: "tags", shape: shapeList}},
		},
		{
			name:    "list_permissions",
			short:   "List the user permissions in a virtual host",
			banner:  `Listing permissions for vhost "%s" ...`,
			path:    func(r *run) string { return api.Path("vhosts", r.vhost, "permissions") },
			columns: plainColumns("user configure write read"),
		},
		{
			name:    "list_topic_permissions",
			short:   "List the topic permissions in a virtual host",
			banner:  `Listing topic permissions for vhost "%s" ...`,
			path:    func(r *run) string { return api.Path("vhosts", r.vhost, "topic-permissions") },
			columns: plainColumns("user exchange write read"),
		},
		{
			name:    "list_policies",
			short:   "List the policies in a virtual host",
			banner:  `Listing policies for vhost "%s" ...`,
			path:    inVHost("policies"),
			columns: policyColumns(),
		},
		{
			name:    "list_operator_policies",
			short:   "List the operator policies in a virtual host",
			banner:  `Listing operator policy overrides for vhost "%s" ...`,
			path:    inVHost("operator-policies"),
			columns: policyColumns(),
		},
		{
			name:    "list_global_parameters",
			short:   "List global runtime parameters",
			banner:  "Listing global runtime parameters ...",
			path:    fixedPath("global-parameters"),
			columns: []column{{name: "name", field: "name"}, {name: "value", field: "value", shape: shapeJSON}},
		},
		{
			name:    "list_node_auth_attempt_stats",
			short:   "List the node's successful and failed authentication attempts by protocol",
			banner:  "Listing authentication attempts ...",
			path:    func(r *run) string { return api.Path("auth", "attempts", r.nodeName()) },
			columns: plainColumns("protocol auth_attempts auth_attempts_failed auth_attempts_succeeded"),
		},
		{
			name:    "list_feature_flags",
			short:   "List feature flags",
			banner:  "Listing feature flags ...",
			path:    fixedPath("feature-flags"),
			columns: plainColumns("name state stability provided_by desc doc_url"), defaults: "name state",
		},
		{
			name:     "list_deprecated_features",
			short:    "List deprecated features",
			banner:   "Listing deprecated features ...",
			columns:  plainColumns("name deprecation_phase state provided_by desc doc_url"),
			defaults: "name deprecation_phase state",
			flags:    deprecatedFeatureFlags,
		},
	}
}

func deprecatedFeatureFlags(f *pflag.FlagSet, l *listing) {
	used := f.Bool("used", false, "list only the features in use")
	l.path = func(*run) string {
		if *used {
			return "deprecated-features/used"
		}
		return "deprecated-features"
	}
}

func verboseFlag(f *pflag.FlagSet, l *listing) {
	f.BoolVarP(&l.allColumns, "verbose", "V", false, "print all columns")
}

// queueFilter holds the flags of list_queues.
type queueFilter struct{ online, offline, local bool }

func queueFlags(f *pflag.FlagSet, l *listing) {
	f.BoolVar(&l.filter.online, "online", false, "list only available queues")
	f.BoolVar(&l.filter.offline, "offline", false, "list only queues that are unavailable because their nodes are down")
	f.BoolVar(&l.filter.local, "local", false, "list only queues that this node hosts or leads")
}

// apply returns the rows that pass the filter.
func (f queueFilter) apply(r *run, rows []Table) ([]Table, error) {
	if f.online == f.offline && !f.local {
		return rows, nil
	}
	name, err := r.fetchName()
	return slices.DeleteFunc(rows, func(q Table) bool {
		down := q.text("state") == "down" || q.text("state") == "minority"
		return f.online != f.offline && f.online == down || f.local && q.text("node") != name
	}), err
}

// queueColumns returns the columns of list_queues. Leveret has no Erlang processes, so pid is the
// queue's node, and other process columns are empty.
func queueColumns() []column {
	return slices.Concat(plainColumns(`name durable auto_delete exclusive policy state type messages messages_ready messages_unacknowledged
		messages_ready_ram messages_unacknowledged_ram messages_ram messages_persistent message_bytes message_bytes_ready
		message_bytes_unacknowledged message_bytes_ram message_bytes_persistent head_message_timestamp consumers
		consumer_utilisation consumer_capacity memory leader operator_policy effective_policy_definition`), []column{
		{name: "arguments", field: "arguments", shape: shapeTable}, {name: "pid", field: "node"},
		{name: "owner_pid", field: "owner_pid_details.name"},
		{name: "disk_reads", fixed: 0}, {name: "disk_writes", fixed: 0},
		{name: "members", field: "members", shape: shapeList}, {name: "online", field: "online", shape: shapeList},
		{name: "slave_pids", field: "slave_nodes", shape: shapeList}, {name: "synchronised_slave_pids",
			field: "synchronised_slave_nodes", shape: shapeList}, {name: "exclusive_consumer_pid"},
		{name: "exclusive_consumer_tag", field: "exclusive_consumer_tag"},
	}, workColumns())
}

func bindingColumns() []column {
	return []column{
		{name: "source_name", field: "source"}, {name: "source_kind", fixed: "exchange"},
		{name: "destination_name", field: "destination"},
		{name: "destination_kind", field: "destination_type"}, {name: "routing_key", field: "routing_key"},
		{name: "arguments", field: "arguments", shape: shapeTable},
	}
}

func consumerColumns() []column {
	return append(plainColumns("consumer_tag ack_required prefetch_count active activity_status exclusive link_credit"),
		column{name: "queue_name", field: "queue.name"}, column{name: "channel_pid", field: "channel_details.name"},
		column{name: "arguments", field: "arguments", shape: shapeTable})
}

// connectionColumns returns the columns of list_connections. pid is the connection's name, because
// close_connection accepts that.
func connectionColumns() []column {
	return append(plainColumns(`name user vhost state channels channel_max frame_max timeout connected_at auth_mechanism peer_port port
		recv_oct recv_cnt send_oct send_cnt send_pend ssl ssl_protocol ssl_key_exchange ssl_cipher ssl_hash peer_cert_subject
		peer_cert_issuer peer_cert_validity user_provided_name node container_id`), column{name: "pid", field: "name"},
		column{name: "peer_host", field: "peer_host", shape: shapeAddress},
		column{name: "host", field: "host", shape: shapeAddress},
		column{name: "protocol", field: "protocol", shape: shapeProtocol},
		column{name: "client_properties", field: "client_properties", shape: shapeTable})
}

func channelColumns() []column {
	return append(plainColumns(`name number user vhost confirm transactional consumer_count prefetch_count global_prefetch_count
		messages_unacknowledged messages_unconfirmed messages_uncommitted acks_uncommitted state`),
		column{name: "pid", field: "name"}, column{name: "connection", field: "connection_details.name"})
}

func policyColumns() []column {
	return append(plainColumns("vhost name pattern apply-to"),
		column{name: "definition", field: "definition", shape: shapeJSON}, column{name: "priority", field: "priority"})
}

// command returns the listing as a command.
func (l listing) command() command {
	k := command{use: l.name, short: l.short, example: l.example, flags: func(f *pflag.FlagSet) action {
		if l.flags != nil {
			l.flags(f, &l)
		}
		return l.print
	}}
	if l.defaults != "" {
		k.use, k.long = l.name+" [COLUMN ...]", l.columnHelp()
	}
	return k
}

// columnHelp returns the part of the help that lists the valid and the default columns.
func (l *listing) columnHelp() string {
	names := make([]string, len(l.columns))
	for i := range l.columns {
		names[i] = l.columns[i].name
	}
	slices.Sort(names)
	return "Columns: " + strings.Join(names, ", ") + ".\n\nDefault columns: " +
		strings.ReplaceAll(l.defaults, " ", ", ") + "."
}

func (l *listing) print(r *run) error {
	columns, err := l.selectColumns(r)
	if err != nil {
		return err
	}
	if l.timeout {
		r.banner("Timeout: %s seconds ...", r.timeoutText(1))
	}
	r.banner("%s", strings.ReplaceAll(l.banner, "%s", r.vhost))
	if l.rows != nil {
		rows, err := l.rows(r)
		if err == nil && l.unboxed {
			r.printStreamed(columns, rows)
		} else if err == nil {
			r.printBoxedList(columns, rows)
		}
		return err
	}
	show := r.printStreamed
	if l.defaults == "" {
		show = r.printRows
	}
	fields := fieldNames(columns)
	if l.filter != (queueFilter{}) {
		fields += ",state,node"
	}
	addLeaders := l.name == "list_queues" && slices.ContainsFunc(columns,
		func(c column) bool { return c.name == "leader" || c.name == "members" || c.name == "online" })
	if addLeaders {
		fields += ",type,node,state,recoverable_slaves,slave_nodes"
	}
	rows, err := r.list(l.path(r) + "?columns=" + url.QueryEscape(fields))
	switch {
	case api.HasStatus(err, http.StatusNotFound) && l.allowMissingVHost:
		rows = nil
	case api.HasStatus(err, http.StatusNotFound):
		return noVHost(r.vhost)
	case err != nil:
		return err
	}
	if rows, err = l.filter.apply(r, rows); err != nil {
		return err
	}
	if addLeaders {
		addClassicReplicas(rows, r.isRabbitMQ4())
	}
	show(columns, rows)
	return nil
}

// addClassicReplicas fills in the replicas of classic queues, which the API reports as mirrors. RabbitMQ 4's tools also
// make the node of an unreplicated queue its leader and only member.
func addClassicReplicas(rows []Table, unreplicatedToo bool) {
	for i, q := range rows {
		followers, isDurable := q.get("recoverable_slaves").([]any)
		if !isDurable {
			followers, _ = q.get("slave_nodes").([]any)
		}
		if q.text("type") != "classic" || len(followers) == 0 && !unreplicatedToo {
			continue
		}
		leader := []any{q.get("node")}
		rows[i] = append(q, Pair{"leader", leader[0]}, Pair{"members", slices.Concat(leader, followers)})
		if online, ok := q.get("slave_nodes").([]any); ok && q.text("state") != "down" {
			rows[i] = append(rows[i], Pair{"online", slices.Concat(leader, online)})
		}
	}
}

// selectColumns returns the columns that the arguments name, or the default columns.
func (l *listing) selectColumns(r *run) ([]column, error) {
	if l.defaults == "" || l.allColumns {
		return l.columns, nil
	}
	names := r.args
	if len(names) == 0 {
		names = strings.Fields(l.defaults)
	}
	var all []column
	var unknown []string
	for _, name := range names {
		for _, name := range strings.Split(strings.Trim(name, ","), ",") {
			i := slices.IndexFunc(l.columns, func(c column) bool { return c.name == name })
			if i < 0 {
				unknown = append(unknown, name)
				continue
			}
			all = append(all, l.columns[i])
		}
	}
	if unknown != nil {
		return nil, r.command.argumentError(r.tool, r.args,
			"Info key(s) "+strings.Join(unknown, ",")+" are not supported")
	}
	return all, nil
}

// fieldNames returns the comma-separated API fields that the columns need. A dot in a name selects
// a nested field.
func fieldNames(columns []column) string {
	var names []string
	for i := range columns {
		if f := columns[i].field; f != "" && !slices.Contains(names, f) {
			names = append(names, f)
		}
	}
	return strings.Join(names, ",")
}
