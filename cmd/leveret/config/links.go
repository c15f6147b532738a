package config

import (
	"cmp"

	"github.com/leveretmq/leveret/server"
)

func linkKeys(t *server.Links) []key {
	const p = "amqp_client.ssl_options."
	return append(lenient(key{name: "shovel.topology.predeclared", set: boolean(&t.Predeclared)}), guarding(
		key{name: p + "cacertfile", set: nonEmptyString(&t.TLS.CAFile)},
		key{name: p + "certfile", set: nonEmptyString(&t.TLS.CertFile)},
		key{name: p + "keyfile", set: nonEmptyString(&t.TLS.KeyFile)},
		key{name: p + "verify", set: boolChoice(&t.TLS.SkipVerify, "verify_none", "verify_peer")},
		key{name: p + "versions.$version", set: tlsVersion(&t.TLS.MinVersion, &t.TLS.MaxVersion)},
		key{name: p + "sni", set: func(s Setting) error {
			if s.Value == "none" { // advanced.config and URIs say disable
				s.Value = "disable"
			}
			return hostName(&t.TLS.ServerName)(s)
		}},
	)...)
}

// finishLinks translates the static shovels. It must run after the decoder and the plugins are set.
func (l *loader) finishLinks() {
	o := l.options
	o.Links.StaticShovels = l.staticShovels()
	if len(o.Links.StaticShovels) > 0 && !PluginEnabled(o.Plugins, ShovelPlugin) {
		l.warn("%s: static shovels do not run until the plugin %s is enabled", l.shovels.file, ShovelPlugin)
	}
}

// shovelValues returns the settings for rabbitmqctl environment. Of the static shovels, it has only the names.
func shovelValues(t *server.Links) Values {
	var names []string
	for _, s := range t.StaticShovels {
		names = append(names, s.Name)
	}
	return Values{"shovels": names, "topology": Values{"predeclared": t.Predeclared}}
}

// clientValues returns the settings of the application amqp_client.
func clientValues(t *server.Links) Values {
	verify := "verify_peer"
	if t.TLS.SkipVerify {
		verify = "verify_none"
	}
	return Values{"ssl_options": Values{"cacertfile": t.TLS.CAFile, "certfile": t.TLS.CertFile,
		"keyfile": cmp.Or(t.TLS.KeyFile, t.TLS.CertFile), "server_name_indication": t.TLS.ServerName, "verify": verify}}
}
