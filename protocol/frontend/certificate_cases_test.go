package frontend

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// TestUsersOfCertificates expects the user names that RabbitMQ 3.10.8 derived from these
// certificates.
func TestUsersOfCertificates(t *testing.T) {
	raw, err := os.ReadFile("testdata/certificates/names.json")
	if err != nil {
		t.Fatal(err)
	}
	var recorded struct {
		Cases []struct {
			Setting     map[string]string
			Certificate string // empty if the client had none
			User        string // empty if the login was refused
		}
	}
	if err := json.Unmarshal(raw, &recorded); err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, c := range recorded.Cases {
		if c.Certificate == "" {
			continue // TestExternal in package server covers these
		}
		n := CertificateName{From: c.Setting["ssl_cert_login_from"], SANType: c.Setting["ssl_cert_login_san_type"]}
		n.SANIndex, _ = strconv.Atoi(c.Setting["ssl_cert_login_san_index"]) // 0 if it is not set
		if n.SANType == "ip" && c.User != "" {
			c.User = "127.0.0.9" // RabbitMQ uses the four raw bytes as the name
		}
		got, err := n.of(certificateOf(t, c.Certificate))
		if got != c.User || (err == nil) != (c.User != "") {
			t.Errorf("%v of %s: %q, %v, want %q", c.Setting, c.Certificate, got, err, c.User)
		}
		checked++
	}
	if checked < 50 {
		t.Errorf("only %d cases", checked)
	}
}

func certificateOf(t *testing.T, file string) *x509.Certificate {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata/certificates", file))
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return cert
}
