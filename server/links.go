package server

import (
	"encoding/json"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/service/link"
	"github.com/leveretmq/leveret/service/schedule"
)

// Links configures shovels and federation. The zero value runs neither.
type Links struct {
	// Shovel and Federation correspond to RabbitMQ's plugins rabbitmq_shovel and rabbitmq_federation.
	Shovel, Federation bool
	// StaticShovels run on this node while Shovel is true.
	StaticShovels []StaticShovel
	// Predeclared is the default of src-predeclared and dest-predeclared: dynamic shovels do not declare their queues.
	Predeclared bool
	// TLS holds the defaults for amqps URIs.
	TLS LinkTLS
}

// SetLinkPlugins replaces Links.Shovel and Links.Federation of the running node.
func (s *Server) SetLinkPlugins(shovel, federation bool) {
	s.links.SetPlugins(link.Plugins{Shovel: shovel, Federation: federation})
}

// openLinks creates the link manager, which runs nothing yet.
func (s *Server) openLinks() (err error) {
	o := &s.opt.Links
	s.links, err = link.NewManager(link.Options{Broker: s.broker, Clients: &s.frontends, Logger: s.opt.Logger,
		Plugins: link.Plugins{Shovel: o.Shovel, Federation: o.Federation}, Static: o.StaticShovels,
		Predeclared: o.Predeclared, TLS: o.TLS, Network: s.opt.Trial.Network})
	return err
}

// linkImportWarning implements broker.Options.LinkWarning.
func (s *Server) linkImportWarning(p meta.Parameter) string {
	return s.links.Plugins().ImportWarning(p)
}

// hideSecrets implements broker.Options.HideSecrets.
func hideSecrets(p meta.Parameter) json.RawMessage {
	if p.Component == broker.ComponentSchedule {
		return schedule.HideSecrets(p.Value)
	}
	return link.HideSecrets(p.Value)
}
