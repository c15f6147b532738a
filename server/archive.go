package server

import "github.com/leveretmq/leveret/archive"

// archiveOptions returns the options of the node's archive.
func (s *Server) archiveOptions() archive.Options {
	return archive.Options{Stores: s.opt.Archive, Logger: s.opt.Logger}
}
