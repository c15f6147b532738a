package server

import (
	"crypto/tls"
	"fmt"
)

// ClientConfig reads the files and returns the configuration for a connection to another server.
// VerifyPeer, CAFile and Depth then apply to that server's certificate, and CertFile is an optional
// client certificate. RequirePeer and the revocation options have no effect.
func (o TLS) ClientConfig() (*tls.Config, error) {
	c := &tls.Config{InsecureSkipVerify: !o.VerifyPeer, MinVersion: o.MinVersion, MaxVersion: o.MaxVersion,
		CipherSuites: o.Ciphers, CurvePreferences: o.Groups, VerifyConnection: o.checkDepth}
	if o.CAFile != "" {
		pool, err := loadCertPool(o.CAFile)
		if err != nil {
			return nil, fmt.Errorf("CA certificates: %w", err)
		}
		c.RootCAs = pool
	}
	if o.CertFile != "" {
		cert, err := o.certificate()
		if err != nil {
			return nil, fmt.Errorf("client certificate: %w", err)
		}
		c.Certificates = []tls.Certificate{cert}
	}
	return c, nil
}
