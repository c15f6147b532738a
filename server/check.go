package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/persistence"
)

// Check validates o and returns the errors that would prevent a node from starting: problems with
// certificates, keys, definitions or the initial users. To find them, it briefly runs an in-memory
// node without listeners.
//
// Check does not test whether the listen addresses are available, and it does not fetch remote
// definitions. It only tests whether the data directory contains data; datadir.Inspect checks that
// data.
func Check(ctx context.Context, o Options) error {
	err := errors.Join(newServer(o).checkCertificates(), o.checkCluster())
	if _, statErr := os.Stat(o.DataDir); o.DataDir != "" && statErr == nil {
		hasLog, readErr := persistence.IsInitialized(persistence.OS(o.DataDir))
		if readErr != nil {
			return errors.Join(err, readErr)
		}
		// meta.db is created before the log's first file.
		info, metaErr := os.Stat(filepath.Join(o.DataDir, "meta.db"))
		// Definitions may refer to stored objects, so with existing data only their syntax is
		// checked.
		if hasLog || metaErr == nil && info.Size() > 0 {
			o.Definitions, o.FirstBoot.Nothing, err = "", true, errors.Join(err, checkDefinitionsSyntax(o.Definitions))
		}
	}
	o.DataDir, o.Logger, o.Cluster = "", nil, Cluster{}
	if o.Web.Definitions.URL != "" { // validate the TLS files, but send no request
		_, tlsErr := o.Web.Definitions.tlsConfig()
		o.Web.Definitions, o.FirstBoot.Nothing, err = RemoteDefinitions{}, true, errors.Join(err, tlsErr)
	}
	s := newServer(o)
	startErr := s.open(ctx)
	if startErr == nil {
		startErr = s.importDefinitions(ctx)
	}
	return errors.Join(err, startErr, s.release(ctx))
}

// checkCertificates loads the certificates of the TLS listeners without which the node does not start.
func (s *Server) checkCertificates() error {
	o := &s.opt
	var all []TLS
	usesTLS := func(l Listener) bool { return l.TLS }
	if slices.ContainsFunc(o.Listeners, usesTLS) {
		all = append(all, o.TLS)
	}
	for _, l := range s.protocols {
		if p := &l.opt; !p.disabled && !p.optional && slices.ContainsFunc(p.listeners, usesTLS) {
			all = append(all, p.tls)
		}
	}
	if o.Web.HTTPS != "" {
		all = append(all, o.Web.HTTPSCertificate)
	}
	if o.Web.SecureMetrics != "" {
		all = append(all, o.Web.MetricsCertificate)
	}
	var errs []error
	for _, t := range all {
		errs = append(errs, t.Check())
	}
	return errors.Join(errs...)
}

// checkDefinitionsSyntax returns the read and JSON errors of the definitions files at path.
func checkDefinitionsSyntax(path string) error {
	if path == "" {
		return nil
	}
	files, err := definitionFiles(path)
	for _, name := range files {
		data, readErr := readDefinitions(name)
		if readErr != nil {
			err = errors.Join(err, readErr)
		} else if problem := meta.DescribeJSONError(data); problem != "" && isDefinitions(path, name, data) {
			err = errors.Join(err, fmt.Errorf("definitions in %s: %s", name, problem))
		}
	}
	return err
}
