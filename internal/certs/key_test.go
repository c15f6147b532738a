package certs

import (
	"errors"
	"os"
	"testing"
)

// TestEncryptedKeys loads the keys in testdata, which OpenSSL encrypted with one password. test.pem
// is their certificate.
func TestEncryptedKeys(t *testing.T) {
	for _, c := range []struct {
		file, password string
		want           error
	}{
		{"plain.key", "", nil},
		{"plain.key", "ignored", nil},
		{"aes256.key", "s3cret", nil},
		{"aes128-sha1.key", "s3cret", nil},
		{"aes256-sha512.key", "s3cret", nil},
		{"marked.key", "s3cret", nil}, // with a byte-order mark, and SHA-384
		{"aes256.key", "", errPassword},
		{"aes256.key", "wrong", errPassword},
		{"des3.key", "s3cret", nil},
		{"des3.key", "wrong", errPassword},
		{"scrypt.key", "s3cret", errCipher},
		{"traditional.key", "s3cret", nil},
		{"traditional.key", "wrong", errPassword},
	} {
		o := TLS{CertFile: "testdata/test.pem", KeyFile: "testdata/" + c.file, Password: c.password}
		if _, err := o.config(nil); !errors.Is(err, c.want) {
			t.Errorf("%s with password %q: %v, want %v", c.file, c.password, err, c.want)
		}
	}
}

// FuzzDecryptPKCS8 checks that no key file makes decryptKey panic or hang.
func FuzzDecryptPKCS8(f *testing.F) {
	for _, name := range []string{"aes256.key", "aes128-sha1.key", "des3.key", "scrypt.key", "plain.key"} {
		text, err := os.ReadFile("testdata/" + name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if b, err := decryptKey(text, "s3cret"); err == nil && len(text) > 0 && b == nil {
			t.Error("neither a key nor an error")
		}
	})
}
