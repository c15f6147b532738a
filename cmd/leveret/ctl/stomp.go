package ctl

import "slices"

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
			rows:    of("STOMP"), unboxed: true, columns: columns, defaults: "session_id conn_name", verbose: true,
		},
		{
			name:    "list_web_stomp_connections",
			short:   "List STOMP connections over WebSocket",
			example: "list_web_stomp_connections session_id auth_login version",
			banner:  "Listing Web STOMP connections ...",
			rows:    of("Web STOMP"), unboxed: true, columns: columns, defaults: "session_id conn_name",
			verbose: true,
		},
	}
}
