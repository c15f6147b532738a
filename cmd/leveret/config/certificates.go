package config

import (
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/certs"
)

// noteCertificate records the file of a valid setting if it holds CAs or a client certificate, so that the node
// reports its expiry. Listeners report their own certificates.
func (l *loader) noteCertificate(s Setting) {
	under := func(prefixes ...string) bool {
		return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(s.Key, p) })
	}
	isCA := strings.HasSuffix(s.Key, ".cacertfile")
	if isCA || strings.HasSuffix(s.Key, ".certfile") && under("auth_", "log.", "amqp_client.", "definitions.") {
		l.options.Web.CertificateFiles = append(l.options.Web.CertificateFiles, certs.File{Key: s.Key, Path: s.Value,
			IsCA: isCA, ReadOnce: under("auth_", "log.", "archive.", "cluster.")})
	}
}
