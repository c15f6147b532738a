package amqp10proto

import "cmp"

// Settings holds the settings of AMQP 1.0. The other limits and the timeouts are those of Options.Protocol.
//
// It is server.AMQP10 in the Go API, so its fields must stay compatible. Options in their comments is server.Options.
type Settings struct {
	// MaxSessions limits the sessions of a connection, as session_max_per_connection does. 0 means 64.
	MaxSessions uint16
	// MaxLinks limits the links of a session, as link_max_per_session does. 0 means 256.
	MaxLinks uint32
	// VHost is the virtual host of the clients that name none. "" means Options.FirstBoot.VHost.
	VHost string
	// RefuseAnonymous turns the mechanism ANONYMOUS off for AMQP 1.0, whatever Options.Protocol allows.
	RefuseAnonymous bool
}

// WithDefaults returns s with the defaults in place of its zero values.
func (s Settings) WithDefaults() Settings {
	s.MaxSessions, s.MaxLinks = cmp.Or(s.MaxSessions, 64), cmp.Or(s.MaxLinks, 256)
	return s
}
