package ctl

import (
	"slices"
	"strings"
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
			verbose: true,
		},
		{
			name:    "list_web_mqtt_connections",
			short:   "List MQTT connections over WebSocket",
			example: "list_web_mqtt_connections client_id user clean_sess",
			banner:  "Listing Web MQTT connections ...",
			rows:    mqttConnections("Web MQTT"), unboxed: true, columns: columns, defaults: "client_id conn_name",
			verbose: true,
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
