package certs

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// listIssuer is a CA that can sign the lists that servertest.Authority cannot.
type listIssuer struct {
	t    *testing.T
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

func (a *listIssuer) must(der []byte, err error) []byte {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
	return der
}

func newListIssuer(t *testing.T) *listIssuer {
	a := &listIssuer{t: t, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	self := &x509.Certificate{SerialNumber: big.NewInt(9), Subject: pkix.Name{CommonName: "ca"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign}
	var err error
	a.cert, err = x509.ParseCertificate(a.must(x509.CreateCertificate(rand.Reader, self, self, a.key.Public(), a.key)))
	a.must(nil, err)
	return a
}

// list returns a list that is valid for an hour, and was issued age ago. reasons has an entry for each serial number.
func (a *listIssuer) list(number int64, age time.Duration, reasons map[int64]int, more ...pkix.Extension) []byte {
	then := time.Now().Add(-age)
	l := x509.RevocationList{Number: big.NewInt(number), ThisUpdate: then, NextUpdate: then.Add(time.Hour),
		ExtraExtensions: more}
	for serial, reason := range reasons {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(serial), RevocationTime: then, ReasonCode: reason})
	}
	return a.must(x509.CreateRevocationList(rand.Reader, &l, a.cert, a.key))
}

// version1 returns a list without a version, extensions or nextUpdate, which revokes serial number 2.
func (a *listIssuer) version1() []byte {
	algorithm := pkix.AlgorithmIdentifier{Algorithm: asn1.ObjectIdentifier{1, 3, 101, 112}}
	then := time.Now().Add(-time.Minute)
	content := a.must(asn1.Marshal([]any{algorithm, asn1.RawValue{FullBytes: a.cert.RawSubject}, then,
		[]any{[]any{2, then}}}))
	return a.must(asn1.Marshal([]any{asn1.RawValue{FullBytes: content}, algorithm,
		asn1.BitString{Bytes: ed25519.Sign(a.key, content), BitLength: 8 * ed25519.SignatureSize}}))
}

func (a *listIssuer) deltaOf(base int) pkix.Extension {
	return pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 27}, Critical: true, Value: a.must(asn1.Marshal(base))}
}

func (a *listIssuer) deltaAt(address string) pkix.Extension {
	value := asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 6, Bytes: []byte(address)}
	for range 2 { // fullName in distributionPoint
		value = asn1.RawValue{Class: asn1.ClassContextSpecific, IsCompound: true, Bytes: a.must(asn1.Marshal(value))}
	}
	return pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 46}, Value: a.must(asn1.Marshal([]any{[]any{value}}))}
}

// admitted returns which of the serial numbers 1 and 2 pass.
func (a *listIssuer) admitted(r *revocationChecker, points ...string) (serials string) {
	for n, name := range []string{"1", "2"} {
		c := &x509.Certificate{SerialNumber: big.NewInt(int64(n + 1)), CRLDistributionPoints: points}
		if r.check(tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{c, a.cert}}}) == nil {
			serials += name
		}
	}
	return serials
}

func TestKindsOfRevocationLists(t *testing.T) {
	a := newListIssuer(t)
	const fresh, expired = time.Minute, 2 * time.Hour
	second, freshest := map[int64]int{2: 1}, a.deltaAt("ldap://delta")
	armored := pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: a.list(1, fresh, second)})
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
	forged := a.list(1, fresh, second)
	forged[len(forged)-9] ^= 1
	for name, c := range map[string]struct {
		files                       [][]byte
		strict, bestEffort, problem string
	}{
		"version 1":     {[][]byte{a.version1()}, "1", "1", ""},
		"BOM and CRLF":  {[][]byte{[]byte("\ufeff" + strings.ReplaceAll(string(armored), "\n", "\r\n"))}, "1", "1", ""},
		"beside the CA": {[][]byte{armored, authority, a.cert.Raw}, "1", "1", ""},
		"truncated PEM": {[][]byte{armored[:len(armored)-40]}, "", "", "truncated"},
		"truncated DER": {[][]byte{forged[:50]}, "", "", "cannot be read"},
		"empty":         {[][]byte{{}}, "", "", "not a CRL"},
		"one of two":    {[][]byte{armored, []byte("<html>")}, "1", "1", "not a CRL"},
		"bad signature": {[][]byte{forged}, "", "", "signature"},
		"unknown critical extension": {[][]byte{a.list(1, fresh, nil,
			pkix.Extension{Id: asn1.ObjectIdentifier{1, 2, 3}, Critical: true})}, "", "", "1.2.3"},
		"expired":    {[][]byte{a.list(1, expired, second)}, "", "1", "valid only from"},
		"superseded": {[][]byte{a.list(1, expired, second), a.list(2, fresh, nil)}, "12", "12", ""},
		"delta":      {[][]byte{a.list(1, fresh, nil, freshest), a.list(2, fresh, second, a.deltaOf(1))}, "1", "1", ""},
		"unannounced delta": {[][]byte{a.list(1, fresh, nil), a.list(2, fresh, second, a.deltaOf(1))},
			"1", "1", ""},
		"no delta": {[][]byte{a.list(1, fresh, second, freshest)}, "", "1", "delta"},
		"delta of a later base": {[][]byte{a.list(1, fresh, nil, freshest), a.list(3, fresh, second, a.deltaOf(2))},
			"", "1", "delta"},
		"only a delta": {[][]byte{a.list(2, fresh, second, a.deltaOf(1))}, "", "1", ""},
		"hold lifted": {[][]byte{a.list(2, fresh, map[int64]int{1: reasonRemoved}, a.deltaOf(1)),
			a.list(1, 2*fresh, map[int64]int{1: reasonHold, 2: reasonHold}, freshest)}, "1", "1", ""},
	} {
		dir := t.TempDir()
		a.must(nil, os.WriteFile(filepath.Join(dir, "README"), []byte("text"), 0o600))
		a.must(nil, os.WriteFile(filepath.Join(dir, "ca.pem"), authority, 0o600))
		for n, text := range c.files {
			a.must(nil, os.WriteFile(filepath.Join(dir, string(rune('a'+n))+".crl"), text, 0o600))
		}
		for mode, want := range map[string]string{"true": c.strict, "best_effort": c.bestEffort} {
			o := TLS{VerifyPeer: true, CAFile: filepath.Join(dir, "ca.pem"), Revocation: mode, RevocationDirs: []string{dir}}
			var log bytes.Buffer
			if got := a.admitted(o.revocationChecker(slog.New(slog.NewTextHandler(&log, nil)))); got != want {
				t.Errorf("%s, %s: admitted %q, want %q", name, mode, got, want)
			}
			count, problems := min(len(c.problem), 1), o.RevocationProblems()
			if len(problems) != count || strings.Count(log.String(), "\n") != count ||
				count > 0 && !strings.Contains(problems[0].Text, c.problem) {
				t.Errorf("%s, %s: problems %q, log %q", name, mode, problems, &log)
			}
		}
	}
}

func TestDownloadedRevocationLists(t *testing.T) {
	a, dir := newListIssuer(t), t.TempDir()
	web := httptest.NewServer(http.FileServer(http.Dir(dir)))
	t.Cleanup(web.Close)
	base, delta := filepath.Join(dir, "base"), filepath.Join(dir, "delta")
	var r *revocationChecker
	expect := func(step, admitted, problem string) {
		t.Helper()
		old := r // a reload ends the cache, but not the knowledge
		r = TLS{VerifyPeer: true, Revocation: "best_effort", RevocationFetch: time.Minute}.revocationChecker(nil)
		r.inherit(old)
		got := a.admitted(r, web.URL+"/base")
		var texts []string
		for _, p := range r.problems() {
			texts = append(texts, p.Text)
		}
		if got != admitted || (problem == "") != (texts == nil) ||
			problem != "" && !slices.ContainsFunc(texts, func(s string) bool { return strings.Contains(s, problem) }) {
			t.Errorf("%s: admitted %q, problems %q", step, got, texts)
		}
	}
	expect("no list", "12", "404")
	a.must(nil, os.WriteFile(base, a.list(1, time.Minute, nil, a.deltaAt(web.URL+"/delta")), 0o600))
	a.must(nil, os.WriteFile(delta, a.list(2, time.Minute, map[int64]int{2: 1}, a.deltaOf(1)), 0o600))
	expect("base and delta", "1", "")
	a.must(nil, os.Remove(delta))
	expect("outage", "1", "404")
	a.must(nil, os.WriteFile(base, []byte("<html>"), 0o600))
	expect("not a list", "", "not a CRL")
}
