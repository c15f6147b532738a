package certs

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// This file parses certificate revocation lists (CRLs; RFC 5280, section 5) and looks certificates up in them.

const maxCRLBytes = 64 << 20 // the most that is read from one file or URL

// The extensions and the reason codes that change what a list means.
const (
	oidDeltaIndicator = "2.5.29.27"
	oidIssuingPoint   = "2.5.29.28"
	oidFreshestCRL    = "2.5.29.46"

	reasonHold    = 6 // certificateHold, which the issuer can lift
	reasonRemoved = 8 // removeFromCRL, with which a delta list lifts it
)

// crl is a parsed list.
type crl struct {
	*x509.RevocationList
	base  *big.Int // the number of the list that a delta list adds to; nil for other lists
	scope issuingDistributionPoint
	// unsupported is set if the list has a form whose meaning is unknown.
	unsupported  error
	signer       atomic.Pointer[x509.Certificate] // the last issuer that has verified the signature
	badSignature atomic.Pointer[error]            // the last failure to verify it
}

// issuingDistributionPoint is the CRL extension of that name (RFC 5280, section 5.2.5).
type issuingDistributionPoint struct {
	Point      asn1.RawValue  `asn1:"optional,tag:0"`
	Users      bool           `asn1:"optional,tag:1"`
	CAs        bool           `asn1:"optional,tag:2"`
	Reasons    asn1.BitString `asn1:"optional,tag:3"`
	Indirect   bool           `asn1:"optional,tag:4"`
	Attributes bool           `asn1:"optional,tag:5"`
}

// Results of parseCRLs for input without a list.
var (
	errNotCRL      = errors.New("it is not a CRL in PEM or DER format")
	errCertificate = errors.New("it has a certificate or a key, but no CRL")
)

// parseCRLs parses any number of PEM-encoded CRLs, or a single DER-encoded one. It can return both lists and an error.
func parseCRLs(text []byte) (all []*crl, err error) {
	if len(text) > maxCRLBytes {
		return nil, fmt.Errorf("it is larger than %d MiB", maxCRLBytes>>20)
	}
	text = unmark(text)
	var encoded [][]byte
	blocks, announced := 0, bytes.Count(text, []byte("-----BEGIN X509 CRL"))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if blocks++; strings.HasSuffix(block.Type, "CRL") {
			encoded = append(encoded, block.Bytes)
		}
	}
	switch {
	case len(encoded) < announced: // pem.Decode skips what it cannot read
		err = errors.New("a PEM block is truncated or corrupt")
	case len(encoded) > 0:
	case blocks > 0:
		return nil, errCertificate
	case len(text) == 0 || text[0] != 0x30: // a DER sequence
		return nil, errNotCRL
	default:
		if _, err := x509.ParseCertificate(text); err == nil {
			return nil, errCertificate
		}
		encoded = [][]byte{text}
	}
	for _, der := range encoded {
		if l, invalid := parseCRL(der); invalid != nil {
			err = invalid
		} else {
			all = append(all, l)
		}
	}
	return all, err
}

// readLimited reads one byte more than parseCRLs accepts.
func readLimited(r io.Reader) ([]byte, error) { return io.ReadAll(io.LimitReader(r, maxCRLBytes+1)) }

func parseCRL(der []byte) (*crl, error) {
	der, signed := asVersion2(der)
	parsed, err := x509.ParseRevocationList(der)
	if err != nil {
		return nil, err
	}
	if signed != nil {
		parsed.RawTBSRevocationList = signed
	}
	l := &crl{RevocationList: parsed}
	for _, e := range l.Extensions {
		switch id := e.Id.String(); {
		case id == oidDeltaIndicator:
			_, err = asn1.Unmarshal(e.Value, &l.base)
		case id == oidIssuingPoint:
			if _, err = asn1.Unmarshal(e.Value, &l.scope); l.scope.Indirect {
				err = errors.New("indirect CRLs are not supported")
			}
		case e.Critical && id != oidFreshestCRL:
			err = fmt.Errorf("its critical extension %s is not supported", id)
		}
		if err != nil {
			l.unsupported = err
			break
		}
	}
	return l, nil
}

// asVersion2 adds the version field to a list of version 1, which "openssl ca -gencrl" writes by default and
// crypto/x509 refuses. signed is then the original part that the signature covers. Other input is returned unchanged.
func asVersion2(der []byte) (converted, signed []byte) {
	var list struct{ Content, Algorithm, Signature asn1.RawValue }
	if _, err := asn1.Unmarshal(der, &list); err != nil || len(list.Content.Bytes) == 0 ||
		list.Content.Bytes[0] == asn1.TagInteger {
		return der, nil
	}
	signed, list.Content.FullBytes = list.Content.FullBytes, nil
	list.Content.Bytes = slices.Concat([]byte{asn1.TagInteger, 1, 1}, list.Content.Bytes)
	converted, err := asn1.Marshal(list)
	if err != nil {
		return der, nil
	}
	return converted, signed
}

// names reports whether the list claims to be from issuer. A CA keeps its name when it changes its key.
func (l *crl) names(issuer *x509.Certificate) bool {
	return bytes.Equal(l.RawIssuer, issuer.RawSubject) && (len(l.AuthorityKeyId) == 0 ||
		len(issuer.SubjectKeyId) == 0 || bytes.Equal(l.AuthorityKeyId, issuer.SubjectKeyId))
}

// verify returns an error unless issuer has signed the list and the list has a supported form.
func (l *crl) verify(issuer *x509.Certificate) error {
	if known := l.signer.Load(); known == nil || !known.Equal(issuer) {
		if err := l.CheckSignatureFrom(issuer); err != nil {
			err = fmt.Errorf("its signature cannot be verified: %w", err)
			l.badSignature.Store(&err)
			return err
		}
		l.signer.Store(issuer)
	}
	return l.unsupported
}

// fault returns why the list cannot be used, or nil. A signature is good if any CA has verified it.
func (l *crl) fault() error {
	if err := l.badSignature.Load(); err != nil && l.signer.Load() == nil {
		return *err
	}
	return l.unsupported
}

// isCurrent reports whether the list is valid at the given time. nextUpdate is optional.
func (l *crl) isCurrent(now time.Time) bool {
	return !now.Before(l.ThisUpdate) && (l.NextUpdate.IsZero() || !now.After(l.NextUpdate))
}

// covers reports whether the list is about certificates like c, for all revocation reasons.
func (l *crl) covers(c *x509.Certificate) bool {
	s := &l.scope
	named := func(address string) bool { return bytes.Contains(s.Point.FullBytes, []byte(address)) }
	return !(s.Attributes || s.Reasons.BitLength > 0 || s.Users && c.IsCA || s.CAs && !c.IsCA) &&
		(len(s.Point.FullBytes) == 0 || slices.ContainsFunc(c.CRLDistributionPoints, named))
}

// updates reports whether l is a current delta list for base.
func (l *crl) updates(base *crl, now time.Time) bool {
	return l.base != nil && base.Number != nil && l.Number != nil && l.isCurrent(now) &&
		bytes.Equal(l.RawIssuer, base.RawIssuer) && l.base.Cmp(base.Number) <= 0 && l.Number.Cmp(base.Number) >= 0
}

// deltaPoints returns the addresses of the delta lists that a certificate or a list announces. If announced is true,
// the base list alone is incomplete.
func deltaPoints(extensions []pkix.Extension) (addresses []string, announced bool) {
	n := slices.IndexFunc(extensions, func(e pkix.Extension) bool { return e.Id.String() == oidFreshestCRL })
	if n < 0 {
		return nil, false
	}
	var points []struct {
		Name struct {
			Full []asn1.RawValue `asn1:"optional,tag:0"`
		} `asn1:"optional,tag:0"`
	}
	_, _ = asn1.Unmarshal(extensions[n].Value, &points) // without an address, the delta list is reported as missing
	for _, p := range points {
		for _, name := range p.Name.Full {
			if name.Tag == 6 { // uniformResourceIdentifier
				addresses = append(addresses, string(name.Bytes))
			}
		}
	}
	return addresses, true
}

// isComplete reports whether the verified lists together would list c if it were revoked.
func isComplete(lists []*crl, c *x509.Certificate, now time.Time) bool {
	return slices.ContainsFunc(lists, func(base *crl) bool {
		if base.base != nil || !base.isCurrent(now) || !base.covers(c) {
			return false
		}
		_, needsDelta := deltaPoints(slices.Concat(base.Extensions, c.Extensions))
		return !needsDelta ||
			slices.ContainsFunc(lists, func(l *crl) bool { return l.updates(base, now) && l.covers(c) })
	})
}

// isRevoked reports whether one of the verified lists revokes c. An expired or partial list counts too. A later list
// can lift only a hold, or an entry of an expired list.
func isRevoked(lists []*crl, c *x509.Certificate, now time.Time) (revoked bool) {
	slices.SortStableFunc(lists, func(a, b *crl) int {
		if a.ThisUpdate.Equal(b.ThisUpdate) && a.Number != nil && b.Number != nil {
			return a.Number.Cmp(b.Number)
		}
		return a.ThisUpdate.Compare(b.ThisUpdate)
	})
	for _, l := range lists {
		n := slices.IndexFunc(l.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool {
			return e.SerialNumber.Cmp(c.SerialNumber) == 0
		})
		switch {
		case n < 0:
			revoked = revoked && (l.base != nil || !l.covers(c))
		case l.RevokedCertificateEntries[n].ReasonCode == reasonRemoved:
			revoked = false
		case l.RevokedCertificateEntries[n].ReasonCode != reasonHold && l.isCurrent(now):
			return true
		default:
			revoked = true
		}
	}
	return revoked
}
