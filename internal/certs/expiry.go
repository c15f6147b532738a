package certs

import (
	"crypto/x509"
	"encoding/pem"
	"time"
)

// ChainExpiry returns when the first certificate of a DER-encoded chain expires, because peers refuse the chain from
// then on. It returns the zero time for an empty chain.
func ChainExpiry(chain [][]byte) (first time.Time) {
	for _, der := range chain {
		if c, err := x509.ParseCertificate(der); err == nil && (first.IsZero() || c.NotAfter.Before(first)) {
			first = c.NotAfter
		}
	}
	return first
}

// File is a PEM file whose expiry a node reports.
type File struct {
	Key, Path string // Key is the configuration key
	IsCA      bool   // it holds trusted CAs, and not one chain
	ReadOnce  bool   // a renewal takes effect only after a restart
}

// Expiry reads the file, and returns the zero time if it has no certificate or cannot be read. A file of CAs expires
// with its last one, because bundles keep CAs that were replaced.
func (f File) Expiry() (last time.Time) {
	text, _ := ReadPEM(f.Path) // the user of the file reports the error
	var all [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block.Bytes)
	}
	if !f.IsCA {
		return ChainExpiry(all)
	}
	for i := range all {
		if at := ChainExpiry(all[i : i+1]); at.After(last) {
			last = at
		}
	}
	return last
}
