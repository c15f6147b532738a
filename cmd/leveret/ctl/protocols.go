package ctl

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
)

// mqttListings returns the listings of MQTT connections, with RabbitMQ's columns.
func mqttListings() []listing {
	columns := slices.Concat(clientColumns(), plainColumns("vhost user recv_cnt recv_oct send_cnt send_oct send_pend"),
		[]column{
			{name: "pid", field: "name"}, {name: "retainer_pid"},
			{name: "client_id", field: "client_properties.client_id"},
			{name: "user_property", field: "client_properties.user_property", shape: shapeTable},
			{name: "ssl_login_name", field: "ssl_login_name", fixed: "none"},
			{name: "will_msg", field: "mqtt.will", shape: shapeJSON},
		}, columnsIn("mqtt", `clean_sess session_expiry_interval exchange prefetch messages_unconfirmed
			messages_unacknowledged`))
	return []listing{
		{
			name:    "list_mqtt_connections",
			short:   "List MQTT connections, except those over WebSocket",
			example: "list_mqtt_connections client_id user clean_sess",
			banner:  "Listing MQTT connections ...",
			rows:    mqttConnections("MQTT"), unboxed: true, columns: columns, defaults: "client_id conn_name",
			flags: verboseFlag,
		},
		{
			name:    "list_web_mqtt_connections",
			short:   "List MQTT connections over WebSocket",
			example: "list_web_mqtt_connections client_id user clean_sess",
			banner:  "Listing Web MQTT connections ...",
			rows:    mqttConnections("Web MQTT"), unboxed: true, columns: columns, defaults: "client_id conn_name",
			flags: verboseFlag,
		},
	}
}

func mqttConnections(protocol string) func(*run) ([]Table, error) {
	return func(r *run) ([]Table, error) {
		all, err := r.connectionsOf(protocol)
		for i, c := range all {
			if c.at("mqtt.certificate_login") == true {
				all[i] = append(c, Pair{"ssl_login_name", c.get("user")})
			}
		}
		return all, err
	}
}

// connectionsOf returns the connections of all versions of a protocol, such as "Web MQTT".
func (r *run) connectionsOf(protocol string) ([]Table, error) {
	all, err := r.list("connections")
	isOther := func(c Table) bool { return !strings.HasPrefix(c.text("protocol"), protocol+" ") }
	return slices.DeleteFunc(all, isOther), err
}

// clientColumns returns the columns that the listings of MQTT and STOMP connections share.
func clientColumns() []column {
	return append([]column{
		{name: "conn_name", field: "name"}, {name: "connection_state", field: "state"},
		{name: "protocol", field: "protocol"}, {name: "node", field: "node"},
		{name: "host", field: "host", shape: shapeAddress},
		{name: "peer_host", field: "peer_host", shape: shapeAddress},
	}, plainColumns("port peer_port ssl ssl_protocol ssl_key_exchange ssl_cipher ssl_hash")...)
}

// columnsIn is plainColumns for the members of a field.
func columnsIn(field, names string) []column {
	all := plainColumns(names)
	for i := range all {
		all[i].field = field + "." + all[i].field
	}
	return all
}

// stompListings returns the listings of STOMP connections, with RabbitMQ's columns.
func stompListings() []listing {
	columns := slices.Concat(clientColumns(), columnsIn("stomp", "session_id version implicit_connect"),
		plainColumns("vhost auth_mechanism channels channel_max frame_max"), []column{
			{name: "connection", field: "name"}, {name: "channel"}, {name: "auth_login", field: "user"},
			{name: "peer_addr", field: "peer_host", shape: shapeAddress},
			{name: "client_properties", field: "client_properties", shape: shapeTable},
		})
	of := func(protocol string) func(*run) ([]Table, error) {
		return func(r *run) ([]Table, error) { return r.connectionsOf(protocol) }
	}
	return []listing{
		{
			name:    "list_stomp_connections",
			short:   "List STOMP connections, except those over WebSocket",
			example: "list_stomp_connections session_id auth_login version",
			banner:  "Listing STOMP connections ...",
			rows:    of("STOMP"), unboxed: true, columns: columns, defaults: "session_id conn_name", flags: verboseFlag,
		},
		{
			name:    "list_web_stomp_connections",
			short:   "List STOMP connections over WebSocket",
			example: "list_web_stomp_connections session_id auth_login version",
			banner:  "Listing Web STOMP connections ...",
			rows:    of("Web STOMP"), unboxed: true, columns: columns, defaults: "session_id conn_name",
			flags: verboseFlag,
		},
	}
}

// amqp10Listings returns the listings of AMQP 1.0 connections, sessions and links.
func amqp10Listings() []listing {
	session := plainColumns("connection_name container_id user vhost node channel_number")
	return []listing{
		{
			name:    "list_amqp10_connections",
			short:   "List AMQP 1.0 connections",
			example: "list_amqp10_connections name container_id user",
			banner:  "Listing AMQP 1.0 connections ...",
			rows:    amqp10Connections, unboxed: true, columns: connectionColumns(), defaults: "pid",
		},
		{
			name:    "list_amqp10_sessions",
			short:   "List the sessions of AMQP 1.0 connections",
			example: "list_amqp10_sessions container_id channel_number remote_incoming_window",
			banner:  "Listing AMQP 1.0 sessions ...",
			rows:    amqp10Sessions, unboxed: true,
			columns: slices.Concat(session, plainColumns(`handle_max next_incoming_id incoming_window next_outgoing_id
				remote_incoming_window remote_outgoing_window outgoing_unsettled_deliveries incoming_links outgoing_links`)),
			defaults: "connection_name channel_number incoming_links outgoing_links outgoing_unsettled_deliveries",
		},
		{
			name:    "list_amqp10_links",
			short:   "List the links of AMQP 1.0 connections; a client publishes on an incoming link",
			example: "list_amqp10_links container_id address credit filter",
			banner:  "Listing AMQP 1.0 links ...",
			rows:    amqp10Links, unboxed: true,
			columns: slices.Concat(session, plainColumns(`handle link_name direction address queue_name snd_settle_mode
				max_message_size delivery_count credit unsettled`), []column{{name: "filter", field: "filter", shape: shapeJSON}}),
			defaults: "connection_name channel_number handle direction address credit unsettled",
		},
	}
}

func amqp10Connections(r *run) ([]Table, error) {
	all, err := r.list("connections")
	return slices.DeleteFunc(all, func(c Table) bool { return c.text("protocol") != "AMQP 1-0" }), err
}

const amqp10SessionsPath = "leveret/amqp10/sessions"

// amqp10Sessions returns the sessions, with the number of links in place of each list of links.
func amqp10Sessions(r *run) ([]Table, error) {
	all, err := r.list(amqp10SessionsPath)
	for _, s := range all {
		for i := range s {
			if links, ok := s[i].Value.([]any); ok {
				s[i].Value = len(links)
			}
		}
	}
	return all, err
}

// amqp10Links returns the links of both directions with the same fields, followed by those of their session.
func amqp10Links(r *run) (all []Table, err error) {
	var sessions []api.ConnectionSession
	err = r.get(amqp10SessionsPath, &sessions)
	for _, s := range sessions {
		session := tableOf(s)
		for _, l := range s.IncomingLinks {
			all = append(all, slices.Concat(tableOf(l), Table{{"direction", "incoming"},
				{"address", orZero(l.TargetAddress)}, {"unsettled", l.UnconfirmedMessages}, {"filter", []any{}}}, session))
		}
		for _, l := range s.OutgoingLinks {
			mode := "unsettled"
			if l.SendSettled {
				mode = "settled"
			}
			all = append(all, slices.Concat(tableOf(l), Table{{"direction", "outgoing"}, {"address", l.SourceAddress},
				{"unsettled", l.UnsettledDeliveries}, {"snd_settle_mode", mode}}, session))
		}
	}
	return all, err
}
