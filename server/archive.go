package server

import (
	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
)

// archiveOptions returns the options of the node's archive.
func (s *Server) archiveOptions() archive.Options {
	return archive.Options{Stores: s.opt.Archive, Export: export.JSONLines{}, Logger: s.opt.Logger}
}
