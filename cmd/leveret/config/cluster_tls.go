package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/leveretmq/leveret/internal/certs"
)

// ClusterTLS configures TLS for inter-node connections. Either all fields are set, or none.
type ClusterTLS struct {
	CertFile, KeyFile, CAFile string
}

// Config returns the TLS configuration for both ends of an inter-node connection, or nil if TLS is
// off. The certificate is reread for each connection, so a renewal needs no restart.
func (t *ClusterTLS) Config() (*tls.Config, error) {
	if t.CertFile == "" {
		return nil, nil
	}
	roots, err := certs.LoadPool(t.CAFile, os.ReadFile)
	if err != nil {
		return nil, fmt.Errorf("cluster.tls.cacertfile: %w", err)
	}
	c := &tls.Config{RootCAs: roots}
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return t.certificate() }
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return t.certificate() }
	_, err = t.certificate()
	return c, err
}

// certificate loads the node's certificate. A node both dials and accepts connections, so the
// certificate must allow client and server authentication.
func (t *ClusterTLS) certificate() (*tls.Certificate, error) {
	for key, name := range map[string]string{"certfile": t.CertFile, "keyfile": t.KeyFile} {
		if _, err := os.Stat(name); err != nil {
			return nil, fmt.Errorf("cluster.tls.%s: %w", key, err)
		}
	}
	cert, err := certs.LoadKeyPair(t.CertFile, t.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("cluster.tls.certfile: cannot load %s with key %s: %w", t.CertFile, t.KeyFile, err)
	}
	for use, name := range map[x509.ExtKeyUsage]string{x509.ExtKeyUsageServerAuth: "serverAuth",
		x509.ExtKeyUsageClientAuth: "clientAuth"} {
		if uses := cert.Leaf.ExtKeyUsage; len(uses) > 0 && !slices.Contains(uses, use) &&
			!slices.Contains(uses, x509.ExtKeyUsageAny) {
			return nil, fmt.Errorf("cluster.tls.certfile: %s lacks the extended key usage %s; a node needs "+
				"both serverAuth and clientAuth", t.CertFile, name)
		}
	}
	return &cert, nil
}

// lacksHost reports whether the certificate is not valid for host. Load errors are left to check.
func (t *ClusterTLS) lacksHost(host string) bool {
	if t.CertFile == "" {
		return false
	}
	cert, err := t.certificate()
	return err == nil && cert.Leaf.VerifyHostname(host) != nil
}

// check validates that the files are all set and can be loaded.
func (t *ClusterTLS) check() error {
	keys := []struct{ name, value string }{{"certfile", t.CertFile}, {"keyfile", t.KeyFile}, {"cacertfile", t.CAFile}}
	var errs []error
	for _, k := range keys {
		if k.value == "" && *t != (ClusterTLS{}) {
			errs = append(errs,
				fmt.Errorf("cluster.tls.%s is missing: certfile, keyfile and cacertfile must be set together", k.name))
		}
	}
	if len(errs) == 0 {
		_, err := t.Config()
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
