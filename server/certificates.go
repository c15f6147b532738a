package server

import (
	"crypto/tls"
	"maps"
	"time"

	"github.com/leveretmq/leveret/internal/certs"
)

// CertificateFile is an element of Web.CertificateFiles.
type CertificateFile = certs.File

// watchCertificateFiles returns a function that reports the expiry of each file by its key. For a file that the node
// reads only at startup, that is the expiry of the version in use, so that a renewal without a restart silences no
// alert.
func watchCertificateFiles(files []CertificateFile) func() map[string]time.Time {
	atStart := map[string]time.Time{}
	for _, f := range files {
		if f.ReadOnce {
			atStart[f.Key] = f.Expiry()
		}
	}
	return func() map[string]time.Time {
		all := maps.Clone(atStart)
		for _, f := range files {
			if !f.ReadOnce {
				all[f.Key] = f.Expiry()
			}
		}
		return all
	}
}

// clusterCertificateExpiry returns the zero time if the inter-node port has no configured certificate.
func (s *Server) clusterCertificateExpiry() time.Time {
	switch c := s.opt.Cluster.TLS; {
	case c == nil:
	case c.GetCertificate != nil:
		if cert, err := c.GetCertificate(&tls.ClientHelloInfo{}); err == nil && cert != nil {
			return certs.ChainExpiry(cert.Certificate)
		}
	case len(c.Certificates) > 0:
		return certs.ChainExpiry(c.Certificates[0].Certificate)
	}
	return time.Time{}
}
