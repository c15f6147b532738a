package ctl

import "slices"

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
	sessions, err := r.list(amqp10SessionsPath)
	for _, s := range sessions {
		for _, l := range tables(s.get("incoming_links")) {
			all = append(all, slices.Concat(l, Table{{"direction", "incoming"}, {"address", l.get("target_address")},
				{"unsettled", l.get("unconfirmed_messages")}, {"filter", []any{}}}, s))
		}
		for _, l := range tables(s.get("outgoing_links")) {
			mode := "unsettled"
			if l.get("send_settled") == true {
				mode = "settled"
			}
			all = append(all, slices.Concat(l, Table{{"direction", "outgoing"}, {"address", l.get("source_address")},
				{"unsettled", l.get("unsettled_deliveries")}, {"snd_settle_mode", mode}}, s))
		}
	}
	return all, err
}
