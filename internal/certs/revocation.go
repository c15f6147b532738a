package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

const (
	crlCacheTTL      = time.Hour        // the longest time for which a fetched CRL is cached
	crlRetryInterval = 10 * time.Second // how long a URL is not retried after a failed fetch
)

// revocationChecker checks client certificates against certificate revocation lists (CRLs). Its
// modes are those of Erlang's crl_check option; see TLS.Revocation.
type revocationChecker struct {
	mode         string
	dirs         []string
	fetchTimeout time.Duration
	authorities  []*x509.Certificate // those of CAFile
	logger       *slog.Logger        // may be nil

	mu          sync.Mutex // guards the fields below, but not the values of the maps
	files, urls map[string]*crlSource
	logged      []Problem
}

// crlSource caches the CRLs of one file or URL.
type crlSource struct {
	mu            sync.Mutex // guards the fields below; held while reading or fetching
	size, modTime int64      // of the file when it was last read
	expires       time.Time  // when the URL must be fetched again
	content       atomic.Pointer[crlContent]
}

// crlContent is the result of reading a source. It does not change.
type crlContent struct {
	name        string
	lists       []*crl
	err         error
	unreachable bool      // err is a failed download, and lists are those of the last good one
	fetched     time.Time // zero for a file
}

// revocationChecker returns the checker that o configures, or nil if revocation checks are
// disabled.
func (o TLS) revocationChecker(logger *slog.Logger) *revocationChecker {
	if !o.VerifyPeer || o.Revocation == "" || o.Revocation == "false" {
		return nil
	}
	r := &revocationChecker{mode: o.Revocation, dirs: o.RevocationDirs, fetchTimeout: o.RevocationFetch, logger: logger,
		urls: map[string]*crlSource{}}
	text, _ := ReadPEM(o.CAFile) // config reports the error
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			r.authorities = append(r.authorities, c)
		}
	}
	return r
}

// inherit takes over the downloads of the checker that r replaces, because their servers may be unreachable now. The
// next client causes a new attempt. Either checker may be nil.
func (r *revocationChecker) inherit(old *revocationChecker) {
	if r == nil || old == nil {
		return
	}
	old.mu.Lock()
	defer old.mu.Unlock()
	for address, s := range old.urls {
		r.urls[address] = &crlSource{}
		r.urls[address].content.Store(s.content.Load())
	}
}

// Problem describes a revocation list that cannot be used, and the next step.
type Problem struct{ Origin, Text, Fix string }

// RevocationProblems reads the files in RevocationDirs, and describes those that cannot be read, verified or used. It
// downloads nothing.
func (o TLS) RevocationProblems() []Problem { return o.revocationChecker(nil).problems() }

// check returns an error unless at least one of the client's verified chains passes.
func (r *revocationChecker) check(s tls.ConnectionState) (err error) {
	if len(s.VerifiedChains) == 0 {
		return nil // the client sent no certificate and none is required
	}
	local := r.readDirs()
	defer r.report(local)
	for _, chain := range s.VerifiedChains {
		if err = r.checkToRoot(chain, local); err == nil {
			break
		}
	}
	return err
}

// checkToRoot checks chain, continued with the CAs of CAFile. A verified chain ends at any certificate of that file,
// even at an intermediate CA that the root has revoked. A CA that has several issuers needs one path that passes.
func (r *revocationChecker) checkToRoot(chain []*x509.Certificate, local []*crlContent) (err error) {
	last := chain[len(chain)-1]
	for _, issuer := range r.authorities {
		if isSelfSigned(last) || !bytes.Equal(issuer.RawSubject, last.RawIssuer) ||
			slices.ContainsFunc(chain, issuer.Equal) || last.CheckSignatureFrom(issuer) != nil {
			continue
		}
		if err = r.checkToRoot(append(slices.Clip(chain), issuer), local); err == nil {
			return nil
		}
	}
	if err != nil {
		return err
	}
	return r.checkChain(chain, local)
}

// checkChain checks every certificate of chain except the last, which is the trust anchor.
func (r *revocationChecker) checkChain(chain []*x509.Certificate, local []*crlContent) error {
	for n, c := range chain[:len(chain)-1] {
		if n > 0 && r.mode == "peer" {
			break
		}
		switch lists, unusable := r.collect(c, chain[n+1], local); {
		case isRevoked(lists, c, time.Now()):
			return fmt.Errorf("certificate %s in the client's chain is revoked", c.Subject)
		case isComplete(lists, c, time.Now()):
		case unusable != nil: // even with best_effort: the list exists, and may revoke the certificate
			return fmt.Errorf("cannot check whether certificate %s in the client's chain is revoked: %w", c.Subject,
				unusable)
		case r.mode != "best_effort":
			return fmt.Errorf("no valid revocation list (CRL) for certificate %s in the client's chain", c.Subject)
		}
	}
	return nil
}

// collect returns the lists that issuer has signed, and an error if one that could be among them is unusable. It
// downloads lists only until they are complete for c.
func (r *revocationChecker) collect(c, issuer *x509.Certificate, local []*crlContent) (lists []*crl, unusable error) {
	addresses, _ := deltaPoints(c.Extensions)
	addresses = slices.Concat(c.CRLDistributionPoints, addresses)
	add := func(content *crlContent) {
		if content.err != nil && !content.unreachable {
			unusable = fmt.Errorf("revocation list %s: %w", content.name, content.err)
		}
		for _, l := range content.lists {
			if !l.names(issuer) {
				continue
			}
			if err := l.verify(issuer); err != nil {
				unusable = fmt.Errorf("revocation list %s: %w", content.name, err)
				continue
			}
			deltas, _ := deltaPoints(l.Extensions)
			lists, addresses = append(lists, l), append(deltas, addresses...)
		}
	}
	for _, content := range local {
		add(content)
	}
	for tried := map[string]bool{}; r.fetchTimeout > 0 && len(addresses) > 0 && !isComplete(lists, c, time.Now()); {
		address := addresses[0]
		addresses = addresses[1:]
		if !tried[address] && (strings.HasPrefix(address, "http://") || strings.HasPrefix(address, "https://")) {
			tried[address] = true
			add(r.fetch(address))
		}
	}
	return lists, unusable
}

// readDirs returns the content of each file in the directories, and an error for each unreadable directory.
func (r *revocationChecker) readDirs() (all []*crlContent) {
	var names []string
	for _, dir := range r.dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			all = append(all, &crlContent{name: dir, err: err})
		}
		for _, e := range entries {
			names = append(names, filepath.Join(dir, e.Name()))
		}
	}
	files := make(map[string]*crlSource, len(names)) // forgets the deleted files
	r.mu.Lock()
	for _, name := range names {
		if files[name] = r.files[name]; files[name] == nil {
			files[name] = &crlSource{}
		}
	}
	r.files = files
	r.mu.Unlock()
	for _, name := range names {
		all = append(all, files[name].readFile(name, r.authorities))
	}
	return all
}

// crlFileName matches the names of files that are meant to be lists, unlike a README.
var crlFileName = lazyregexp.New(`(?i)\.(crl|pem|der|r\d+)$`)

// readFile returns the CRLs in a file. It rereads the file if its size or modification time has
// changed, or if it could not be opened.
func (s *crlSource) readFile(name string, authorities []*x509.Certificate) *crlContent {
	s.mu.Lock()
	defer s.mu.Unlock()
	content := &crlContent{name: name}
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() {
		if _, gone := os.Lstat(name); !errors.Is(gone, fs.ErrNotExist) { // not just renamed
			content.err = err
		}
		return content
	}
	size, modTime := info.Size(), info.ModTime().UnixNano()
	if cached := s.content.Load(); cached != nil && size == s.size && modTime == s.modTime {
		return cached
	}
	var text []byte
	f, err := os.Open(name)
	if err == nil {
		text, err = readLimited(f)
		f.Close()
	}
	if content.err = err; err != nil {
		return content
	}
	content.lists, content.err = parseCRLs(text)
	if content.err == errCertificate || content.err == errNotCRL && !crlFileName().MatchString(name) {
		content.err = nil
	}
	for _, l := range content.lists {
		for _, issuer := range authorities {
			if l.names(issuer) && l.verify(issuer) == nil { // otherwise l.fault has the error
				break
			}
		}
	}
	s.size, s.modTime = size, modTime
	s.content.Store(content)
	return content
}

// fetch returns the CRLs at a URL, from the cache if possible. As in RabbitMQ, the client's TLS
// handshake waits for the download.
func (r *revocationChecker) fetch(address string) *crlContent {
	r.mu.Lock()
	s := r.urls[address]
	if s == nil {
		s = &crlSource{}
		r.urls[address] = s
	}
	r.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.content.Load()
	if time.Now().Before(s.expires) {
		return before
	}
	text, err := download(address, r.fetchTimeout)
	now := time.Now()
	content := &crlContent{name: address, err: err, unreachable: err != nil, fetched: now}
	if err == nil {
		content.lists, content.err = parseCRLs(text)
	} else if before != nil { // an outage must not admit the certificates that are known to be revoked
		content.lists = before.lists
	}
	s.expires = now.Add(crlCacheTTL)
	for _, l := range content.lists {
		if l.NextUpdate.Before(s.expires) && l.NextUpdate.After(now) {
			s.expires = l.NextUpdate
		}
	}
	if content.err != nil || slices.ContainsFunc(content.lists, func(l *crl) bool { return !l.isCurrent(now) }) {
		s.expires = now.Add(crlRetryInterval)
	}
	s.content.Store(content)
	return content
}

func download(address string, timeout time.Duration) ([]byte, error) {
	client := http.Client{Timeout: timeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	resp, err := client.Get(address)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New("the server responded with " + resp.Status)
	}
	return readLimited(resp.Body)
}

// problems describes the files and the downloads that cannot be used. r may be nil.
func (r *revocationChecker) problems() []Problem {
	if r == nil {
		return nil
	}
	return r.report(r.readDirs())
}

// report returns the problems of the local files and of the latest downloads, and logs those that are new.
func (r *revocationChecker) report(local []*crlContent) (all []Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	contents := slices.Clone(local)
	for _, address := range slices.Sorted(maps.Keys(r.urls)) {
		if content := r.urls[address].content.Load(); content != nil {
			contents = append(contents, content)
		}
	}
	var usable []*crl
	for _, content := range contents {
		usable = append(usable, slices.DeleteFunc(slices.Clone(content.lists),
			func(l *crl) bool { return l.fault() != nil })...)
	}
	for _, content := range contents {
		p := r.describe(content, usable)
		if p.Text == "" {
			continue
		}
		p.Origin, p.Text = "crl_sources", "revocation list "+content.name+" "+p.Text
		if all = append(all, p); r.logger != nil && !slices.Contains(r.logged, p) {
			r.logger.Error(p.Text + "; " + p.Fix)
		}
	}
	r.logged = all
	return all
}

// describe returns the first problem of a source, or the zero value. usable are the lists of all sources.
func (r *revocationChecker) describe(content *crlContent, usable []*crl) Problem {
	const refused = ", so client certificates that no other list covers are refused"
	missing := refused
	if r.mode == "best_effort" {
		missing = ", so newly revoked certificates are accepted"
	}
	switch {
	case content.unreachable:
		return Problem{Text: "cannot be downloaded" + missing + ": " + content.err.Error(),
			Fix: "make the URL reachable, or put the list in a directory of crl_sources"}
	case content.err != nil:
		return Problem{Text: "cannot be read" + refused + ": " + content.err.Error(),
			Fix: "replace or remove the list"}
	}
	now := content.fetched // a download is repeated only when a client needs it
	if now.IsZero() {
		now = time.Now()
	}
	for _, l := range content.lists {
		_, needsDelta := deltaPoints(l.Extensions)
		replaces := func(other *crl) bool {
			return other.isCurrent(now) && bytes.Equal(other.RawIssuer, l.RawIssuer) &&
				(other.base == nil || l.base != nil) &&
				bytes.Equal(other.scope.Point.FullBytes, l.scope.Point.FullBytes)
		}
		switch err := l.fault(); {
		case err != nil:
			return Problem{Text: "cannot be used" + refused + ": " + err.Error(),
				Fix: "replace it with a list that " + l.Issuer.String() + " has signed"}
		case !slices.ContainsFunc(usable, replaces):
			return Problem{Text: "is valid only from " + l.ThisUpdate.Format(time.RFC3339) + " to " +
				l.NextUpdate.Format(time.RFC3339) + missing, Fix: "publish a current list, or correct the clock"}
		case needsDelta && l.base == nil && l.isCurrent(now) && (r.fetchTimeout == 0 || !content.fetched.IsZero()) &&
			!slices.ContainsFunc(usable, func(delta *crl) bool { return delta.updates(l, now) }):
			return Problem{Text: "lacks the current delta list that it announces" + missing,
				Fix: "put the delta list in a directory of crl_sources, or serve it over HTTP"}
		}
	}
	return Problem{}
}
