package config

import (
	"cmp"
	"math"
	"slices"
)

// amqp10Plugin adds AMQP 1.0 to RabbitMQ 3. RabbitMQ 4 and Leveret serve the protocol without it.
const amqp10Plugin = "rabbitmq_amqp1_0"

func amqp10Keys(o *Options) []key {
	known := lenient(
		key{name: "session_max_per_connection", set: integer(&o.AMQP10.MaxSessions, 1, math.MaxUint16)},
		key{name: "link_max_per_session", set: integer(&o.AMQP10.MaxLinks, 1, math.MaxUint32)},
		key{name: "amqp1_0.default_vhost", set: anyString(&o.AMQP10.VHost)},
	)
	known = append(known, guarding(key{name: "amqp1_0.default_user", set: anyString(&o.amqp10User)})...)
	const noStrictMode = "like RabbitMQ 4, Leveret has no strict mode for AMQP 1.0"
	const oldPlugin = "it belongs to RabbitMQ 3's AMQP 1.0 plugin, and Leveret serves AMQP 1.0 as RabbitMQ 4 does"
	return slices.Concat(known, harmlessWith(missing(noStrictMode, "amqp1_0.protocol_strict_mode"), "false"),
		// The listeners stay open, because they also serve AMQP 0-9-1.
		catchMisspellings(&o.AMQP10.RefuseAnonymous, amqp10Guests,
			missing(oldPlugin, "amqp1_0.*")))
}

// finishAMQP10 decides whether AMQP 1.0 clients need credentials because of amqp1_0.default_user. RabbitMQ 3 logs them
// in as that user without a password. Leveret always needs the password, and has only that of anonymous_login_user,
// who may have more permissions.
func (l *loader) finishAMQP10() {
	o := l.options
	s, user := &o.AMQP10, o.amqp10User
	s.RefuseAnonymous = s.RefuseAnonymous || user == "none" || user != "" && user != o.Protocol.Anonymous.User
	if user != "" && user != "none" && (s.RefuseAnonymous || o.Protocol.Anonymous.Off) {
		l.warn("%s: AMQP 1.0 clients without credentials are refused; to log them in as amqp1_0.default_user, "+
			"also set anonymous_login_user = %s and anonymous_login_pass", l.origin("amqp1_0.default_user"), user)
	}
}

// amqp10Values returns the settings of amqp10Plugin for rabbitmqctl environment.
func (o *Options) amqp10Values() Values {
	return Values{"default_user": cmp.Or(o.amqp10User, o.Protocol.Anonymous.User),
		"default_vhost": cmp.Or(o.AMQP10.VHost, o.FirstBoot.VHost)}
}
