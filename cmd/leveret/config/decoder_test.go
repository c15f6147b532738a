package config

import (
	"os"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/sealed"
)

// TestEncryptedValues covers encrypted values in both file formats, and a passphrase file.
func TestEncryptedValues(t *testing.T) {
	seal := func(m sealed.Method, value string) string {
		text, err := m.Seal(value, "open sesame")
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	strong := sealed.Method{Cipher: "aes_256_cbc", Hash: "sha512", Iterations: 1000}
	const settings = "{cipher, aes_256_cbc}, {hash, sha512}, {iterations, 1000}"
	for name, c := range map[string]struct {
		method  sealed.Method
		decoder string
	}{
		"defaults":  {sealed.Method{}, `{passphrase, <<"open sesame">>}`},
		"strong":    {strong, `{passphrase, "open sesame"}, ` + settings},
		"from file": {strong, `{passphrase, {file, "DIR/phrase"}}, ` + settings},
	} {
		load := func(decoder string) (Options, error) {
			dir := writeFiles(t, map[string]string{"phrase": "open sesame\r\nmore\n",
				"rabbitmq.conf": "anonymous_login_pass = encrypted:" + seal(c.method, "first") + "\nlog.syslog.host = encrypted:no\n"})
			text := `[{rabbit, [{default_pass, {encrypted, <<"` + seal(c.method, "s€cret") +
				`">>}}, {config_entry_decoder, [` + strings.ReplaceAll(decoder, "DIR", dir) + "]}]}]."
			if err := os.WriteFile(dir+"/advanced.config", []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			return Load(Sources{Root: dir, Default: Default()})
		}
		o, err := load(c.decoder)
		if err != nil || o.firstUser().Password != "s€cret" || o.Protocol.Anonymous.Password != "first" {
			t.Errorf("%s: %q, %q, %v", name, o.firstUser().Password, o.Protocol.Anonymous.Password, err)
		}
		for _, s := range o.Settings {
			if strings.Contains(s.Value, "sesame") || strings.Contains(s.Value, "cret") {
				t.Errorf("%s: %s shows %s", name, s.Key, s.Value)
			}
		}
		for decoder, want := range map[string]string{
			`{passphrase, "close"}`:                "default_pass: cannot decrypt the value",
			`{passphrase, prompt}`:                 "config_entry_decoder.passphrase: prompting is not supported",
			`{passphrase, {file, "/none"}}`:        "default_pass: cannot read the passphrase file: open /none",
			`{passphrase, "x"}, {cipher, rc2_cbc}`: "config_entry_decoder.cipher: must be aes_128_cbc, ",
		} {
			if _, err := load(decoder); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %s", decoder, err, want)
			}
		}
	}
}
