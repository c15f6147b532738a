package program

import (
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// linkOptions translates the settings of shovels and federation.
func linkOptions(o config.Options) server.Links {
	l, t := &o.Links, &o.Links.TLS
	links := server.Links{
		Shovel:      config.PluginEnabled(o.Plugins, config.ShovelPlugin),
		Federation:  config.PluginEnabled(o.Plugins, config.FederationPlugin),
		Predeclared: l.Predeclared,
		TLS: server.LinkTLS{CAFile: t.CAFile, CertFile: t.CertFile, KeyFile: t.KeyFile, ServerName: l.ServerName,
			SkipVerify: l.SkipVerify, MinVersion: t.MinVersion, MaxVersion: t.MaxVersion},
	}
	for _, s := range l.StaticShovels {
		links.StaticShovels = append(links.StaticShovels, server.StaticShovel(s))
	}
	return links
}
