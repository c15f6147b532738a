package server

import (
	"context"
	"errors"
	"slices"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/mgmt"
)

// Reload imports the configured definitions again and rereads the TLS certificates. New connections
// use the new certificates, and existing connections are not affected. A file that has an error
// changes nothing.
func (s *Server) Reload(ctx context.Context) error {
	err := s.importDefinitions(ctx)
	for _, c := range s.allCertificates() {
		if c.Loaded() {
			err = errors.Join(c.Load(), err)
		}
	}
	return err
}

// allCertificates returns the TLS configuration of every kind of listener, whether or not it is loaded.
func (s *Server) allCertificates() []*certs.Reloadable {
	all := []*certs.Reloadable{&s.certs}
	for _, p := range s.protocols {
		all = append(all, &p.certs)
	}
	for _, l := range s.web.listeners {
		if l.certs != nil {
			all = append(all, l.certs)
		}
	}
	return all
}

// revocationProblems returns the current problems of the lists of all listeners.
func (s *Server) revocationProblems() (all []mgmt.ConfigProblem) {
	for _, c := range s.allCertificates() {
		for _, p := range c.Problems() {
			if p := mgmt.ConfigProblem(p); !slices.Contains(all, p) {
				all = append(all, p)
			}
		}
	}
	return all
}
