package server

// SetPlugins replaces Options.Web.Plugins and Options.Events of the running node.
func (s *Server) SetPlugins(names []string, eventVHost string) {
	s.publishEvents(eventVHost)
	s.plugins.Store(&names)
}

func (s *Server) enabledPlugins() []string {
	if names := s.plugins.Load(); names != nil {
		return *names
	}
	return s.opt.Web.Plugins
}

// publishEvents publishes the node's events in a virtual host, or stops if vhost is empty. An
// error, such as a missing virtual host, is only logged, because the node works without events.
func (s *Server) publishEvents(vhost string) {
	if vhost == "" {
		s.broker.DisableEvents()
	} else if err := s.broker.EnableEvents(vhost); err != nil {
		s.opt.Logger.Warn("cannot publish events to amq.rabbitmq.event", "err", err)
	}
}
