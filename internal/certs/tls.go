// Package certs loads the certificates, keys and revocation lists of TLS connections, and reloads them when their
// files change.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// TLS configures TLS for a listener. All files are in PEM format. They may be replaced while the
// node runs, and new connections then use the new files.
type TLS struct {
	// CertFile and KeyFile are the server's certificate and private key.
	CertFile, KeyFile string
	// CAFile contains the CA certificates with which client certificates are verified. Empty means
	// the system's root CAs. If the file contains intermediate certificates of the server's own
	// chain, they are sent to clients too.
	CAFile string
	// Password decrypts an encrypted private key.
	Password string
	// VerifyPeer requests a client certificate and rejects an invalid one. If RequirePeer is also
	// set, clients without a certificate are rejected too. They correspond to RabbitMQ's
	// verify_peer and fail_if_no_peer_cert.
	VerifyPeer, RequirePeer bool
	// Depth is the maximum number of intermediate certificates in a client's chain. 0 allows none.
	Depth int
	// MinVersion, MaxVersion and Ciphers take the constants of crypto/tls. Zero values select the
	// defaults of that package.
	MinVersion, MaxVersion uint16
	Ciphers                []uint16
	// Revocation checks client certificates against certificate revocation lists (CRLs), like
	// RabbitMQ's crl_check. It requires VerifyPeer. The values are:
	//   - "" or "false" checks nothing.
	//   - "true" checks the whole chain, and rejects a certificate that no valid CRL covers.
	//   - "peer" is like "true", but checks only the client's own certificate.
	//   - "best_effort" is like "true", but accepts a certificate whose CRL is missing or has expired.
	//     A CRL that exists but cannot be read or verified does not count as missing.
	//
	// Any other value is the same as "true".
	Revocation string
	// RevocationDirs lists directories that contain CRLs as PEM or DER files. The files may be
	// replaced while the node runs.
	RevocationDirs []string
	// RevocationFetch is the timeout for downloading a CRL from a certificate's distribution point
	// when no file covers the certificate. 0 disables downloads.
	RevocationFetch time.Duration
	// Groups lists the allowed key exchange groups. Nil selects the defaults of crypto/tls. As in
	// RabbitMQ, a listener applies the list only to TLS 1.3.
	Groups []tls.CurveID
	// NoResumption requires a full handshake for every connection.
	NoResumption bool
}

// Check returns the error with which a listener would fail to load the files.
func (o TLS) Check() error {
	_, err := o.config(o.revocationChecker(nil))
	return err
}

// config reads the files and returns the configuration for crypto/tls. checker is nil if no CRLs are checked.
func (o TLS) config(checker *revocationChecker) (*tls.Config, error) {
	cert, err := o.Certificate()
	if err != nil {
		return nil, fmt.Errorf("TLS certificate: %w", err)
	}
	c := &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: o.MinVersion, MaxVersion: o.MaxVersion,
		CipherSuites: o.Ciphers, CurvePreferences: o.Groups, SessionTicketsDisabled: o.NoResumption}
	if !o.VerifyPeer {
		return c, nil
	}
	if o.CAFile != "" {
		if c.ClientCAs, err = LoadPool(o.CAFile, os.ReadFile); err != nil {
			return nil, fmt.Errorf("TLS CA certificates: %w", err)
		}
	}
	if checker != nil {
		for _, dir := range checker.dirs {
			if _, err := os.ReadDir(dir); err != nil {
				return nil, fmt.Errorf("TLS revocation lists: %w", err)
			}
		}
	}
	c.ClientAuth, c.VerifyConnection = tls.VerifyClientCertIfGiven, func(s tls.ConnectionState) error {
		if err := o.checkDepth(s); err != nil || checker == nil {
			return err
		}
		return checker.check(s)
	}
	if o.RequirePeer {
		c.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return c, nil
}

// ReadPEM reads a PEM file, without its byte order marks.
func ReadPEM(name string) ([]byte, error) {
	text, err := os.ReadFile(name)
	return unmark(text), err
}

// unmark removes the byte order mark before each PEM block, because pem.Decode silently skips a block that has one. A
// bundle of concatenated files can have several.
func unmark(text []byte) []byte {
	return bytes.ReplaceAll(text, []byte("\ufeff-----BEGIN "), []byte("\n-----BEGIN "))
}

// LoadKeyPair is like tls.LoadX509KeyPair, but accepts byte order marks.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadPEM(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// Certificate loads CertFile and KeyFile.
func (o TLS) Certificate() (tls.Certificate, error) {
	cert, err := ReadPEM(o.CertFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadPEM(o.KeyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	if key, err = decryptKey(key, o.Password); err != nil {
		return tls.Certificate{}, fmt.Errorf("%s: %w", o.KeyFile, err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err == nil {
		pair.Certificate = append(pair.Certificate, o.missingIntermediates(pair.Certificate)...)
	}
	return pair, err
}

// missingIntermediates returns the intermediate certificates in CAFile that chain lacks. RabbitMQ
// sends them too, so that clients that have only the root can verify the node.
func (o TLS) missingIntermediates(chain [][]byte) (more [][]byte) {
	text, _ := ReadPEM(o.CAFile) // config reports the error if the file is needed to verify clients
	last, err := x509.ParseCertificate(chain[len(chain)-1])
	for err == nil && !isSelfSigned(last) {
		issuer := findIssuer(last, text)
		if issuer == nil || isSelfSigned(issuer) ||
			slices.ContainsFunc(more, func(have []byte) bool { return bytes.Equal(have, issuer.Raw) }) {
			break // sending the root is useless: a client must already have it
		}
		more, last = append(more, issuer.Raw), issuer
	}
	return more
}

func isSelfSigned(c *x509.Certificate) bool { return bytes.Equal(c.RawIssuer, c.RawSubject) }

// findIssuer returns the certificate in a PEM file that signed c, or nil. It prefers a root to an
// intermediate certificate with the same key.
func findIssuer(c *x509.Certificate, text []byte) (found *x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		issuer, err := x509.ParseCertificate(block.Bytes)
		if err != nil || !bytes.Equal(issuer.RawSubject, c.RawIssuer) || c.CheckSignatureFrom(issuer) != nil {
			continue
		}
		if found = issuer; isSelfSigned(issuer) {
			break
		}
	}
	return found
}

// LoadPool reads a file of CA certificates with read, which is os.ReadFile or a function like it.
func LoadPool(name string, read func(name string) ([]byte, error)) (*x509.CertPool, error) {
	text, err := read(name)
	if err != nil {
		return nil, err
	}
	p := x509.NewCertPool()
	if !p.AppendCertsFromPEM(unmark(text)) {
		return nil, fmt.Errorf("%s contains no PEM certificate", name)
	}
	return p, nil
}

// VerifyChain returns a function for tls.Config.VerifyConnection that verifies a server's certificate chain without
// checking its host name. If depth is not nil, the chain may have at most that many intermediate CAs.
func VerifyChain(roots *x509.CertPool, depth *int) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
		for _, c := range s.PeerCertificates[1:] { // crypto/tls refuses a server without a certificate
			o.Intermediates.AddCert(c)
		}
		chains, err := s.PeerCertificates[0].Verify(o)
		if err != nil || depth == nil || withinDepth(chains, *depth) {
			return err
		}
		return fmt.Errorf(
			"the server's certificate chain has more than %d intermediate CAs; raise the TLS option depth", *depth)
	}
}

// withinDepth reports whether one of the chains has at most depth certificates between its leaf and its root.
func withinDepth(chains [][]*x509.Certificate, depth int) bool {
	return slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return len(chain)-2 <= depth })
}

// checkDepth rejects the peer's certificate if all of its verified chains are longer than Depth
// allows.
func (o TLS) checkDepth(s tls.ConnectionState) error {
	// There is no chain if the client sent no certificate and none is required.
	if len(s.VerifiedChains) == 0 || withinDepth(s.VerifiedChains, o.Depth) {
		return nil
	}
	return fmt.Errorf("certificate chain has more than %d intermediate certificates", o.Depth)
}

// Reloadable is a listener's TLS configuration. It is reloaded when its files change, and each
// new connection uses the latest version.
type Reloadable struct {
	TLS    TLS
	Logger *slog.Logger

	current atomic.Pointer[tls.Config]
	checker atomic.Pointer[revocationChecker] // of current; may be nil
	loadMu  sync.Mutex
	loaded  tlsFileVersions // the file versions at the last load; guarded by loadMu
}

// Loaded reports whether Load has ever succeeded.
func (r *Reloadable) Loaded() bool { return r.current.Load() != nil }

// Problems describes the revocation lists that cannot be used now.
func (r *Reloadable) Problems() []Problem { return r.checker.Load().problems() }

// Load reads the files. If that fails, the current configuration stays in use.
func (r *Reloadable) Load() error {
	r.loadMu.Lock()
	defer r.loadMu.Unlock()
	return r.loadFrom(r.TLS.fileVersions())
}

// loadFrom implements Load. versions must have been taken before the files are read, so that a
// concurrent change is noticed later. r.loadMu must be held.
func (r *Reloadable) loadFrom(versions tlsFileVersions) error {
	r.loaded = versions
	checker := r.TLS.revocationChecker(r.Logger)
	c, err := r.TLS.config(checker)
	if err == nil {
		checker.inherit(r.checker.Load())
		checker.problems() // logs them before the first client connects
		r.checker.Store(checker)
		r.current.Store(c)
	}
	return err
}

// latest returns the configuration for a new connection, and reloads it first if the files have
// changed. As in RabbitMQ, a renewed certificate takes effect without a reload command.
func (r *Reloadable) latest() *tls.Config {
	if r.loadMu.TryLock() { // otherwise another connection is already checking
		if versions := r.TLS.fileVersions(); versions != r.loaded {
			if err := r.loadFrom(versions); err != nil {
				r.Logger.Warn("cannot reload the TLS certificate; keeping the previous one: "+err.Error(),
					"file", r.TLS.CertFile)
			} else {
				r.Logger.Info("TLS certificate reloaded; new connections will use it", "file", r.TLS.CertFile)
			}
		}
		r.loadMu.Unlock()
	}
	return r.current.Load()
}

// Config returns a configuration for tls.NewListener.
func (r *Reloadable) Config() *tls.Config {
	return &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c := r.latest()
		if c == nil {
			return nil, errors.New("no certificate")
		}
		allowsTLS13 := c.MaxVersion == 0 || c.MaxVersion >= tls.VersionTLS13
		if c.CurvePreferences != nil && !(allowsTLS13 && slices.Contains(hello.SupportedVersions, tls.VersionTLS13)) {
			c = c.Clone()
			c.CurvePreferences = nil // see TLS.Groups; some groups do not even exist before TLS 1.3
		}
		return c, nil
	}}
}

// tlsFileVersions holds the size and modification time of the certificate, key and CA files, to
// detect when one is replaced.
type tlsFileVersions [3]struct{ size, modTime int64 }

func (o TLS) fileVersions() (all tlsFileVersions) {
	for n, name := range []string{o.CertFile, o.KeyFile, o.CAFile} {
		if f, err := os.Stat(name); err == nil {
			all[n].size, all[n].modTime = f.Size(), f.ModTime().UnixNano()
		}
	}
	return all
}

// ClientConfig reads the files and returns the configuration for a connection to another server.
// VerifyPeer, CAFile and Depth then apply to that server's certificate, and CertFile is an optional
// client certificate. RequirePeer and the revocation options have no effect.
func (o TLS) ClientConfig() (*tls.Config, error) {
	c := &tls.Config{InsecureSkipVerify: !o.VerifyPeer, MinVersion: o.MinVersion, MaxVersion: o.MaxVersion,
		CipherSuites: o.Ciphers, CurvePreferences: o.Groups, VerifyConnection: o.checkDepth}
	if o.CAFile != "" {
		pool, err := LoadPool(o.CAFile, os.ReadFile)
		if err != nil {
			return nil, fmt.Errorf("CA certificates: %w", err)
		}
		c.RootCAs = pool
	}
	if o.CertFile != "" {
		cert, err := o.Certificate()
		if err != nil {
			return nil, fmt.Errorf("client certificate: %w", err)
		}
		c.Certificates = []tls.Certificate{cert}
	}
	return c, nil
}

// Expiry returns the ChainExpiry of the certificate in use, or the zero time if there is none. r may be nil.
func (r *Reloadable) Expiry() time.Time {
	if r == nil || !r.Loaded() {
		return time.Time{}
	}
	return ChainExpiry(r.latest().Certificates[0].Certificate)
}

// Leaf returns the listener's own certificate, or nil if there is none. r may be nil.
func (r *Reloadable) Leaf() *x509.Certificate {
	if r == nil || !r.Loaded() {
		return nil
	}
	c := r.latest()
	if c == nil || len(c.Certificates) == 0 || len(c.Certificates[0].Certificate) == 0 {
		return nil
	}
	cert, _ := x509.ParseCertificate(c.Certificates[0].Certificate[0]) // nil after an error
	return cert
}
