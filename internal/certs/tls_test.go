package certs_test

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/internal/certs"
	"github.com/leveretmq/leveret/server/servertest"
)

// markedBundle concatenates files, each with a byte order mark, and returns the path of the result.
func markedBundle(t *testing.T, files ...string) string {
	t.Helper()
	var all []byte
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(append(all, "\ufeff"...), text...)
	}
	name := filepath.Join(t.TempDir(), "bundle.pem")
	if err := os.WriteFile(name, all, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestByteOrderMarks(t *testing.T) {
	root := servertest.NewAuthority(t, "root")
	upper := root.Intermediate("upper")
	lower := upper.Intermediate("lower")
	leaf, key := lower.Issue("node", x509.Certificate{})
	chain, _ := os.ReadFile(leaf)
	first, _ := pem.Decode(chain)
	if err := os.WriteFile(leaf, pem.EncodeToMemory(first), 0o600); err != nil { // without the intermediates
		t.Fatal(err)
	}

	bundle := markedBundle(t, lower.File, upper.File, root.File)
	pair, err := certs.TLS{CertFile: leaf, KeyFile: key, CAFile: bundle}.Certificate()
	if err != nil || len(pair.Certificate) != 3 {
		t.Fatalf("the chain has %d certificates, want 3 (error %v)", len(pair.Certificate), err)
	}
	pool, err := certs.LoadPool(markedBundle(t, root.File, lower.File), os.ReadFile)
	if err == nil {
		_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: pool})
	}
	if err != nil {
		t.Errorf("the second CA of a bundle is not trusted: %v", err)
	}
	both := markedBundle(t, leaf, key)
	if _, err := certs.LoadKeyPair(both, both); err != nil {
		t.Error(err)
	}
}
