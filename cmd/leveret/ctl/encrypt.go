package ctl

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/internal/sealed"
)

// encryptionCommands returns the commands that encrypt and decrypt configuration values. They need
// no node.
func encryptionCommands() []command {
	with := func(do func(*run, sealed.Method) error) func(*pflag.FlagSet) action {
		return func(f *pflag.FlagSet) action {
			var m sealed.Method
			f.StringVar(&m.Cipher, "cipher", "", "cipher; see list_ciphers (default aes_128_cbc)")
			f.StringVar(&m.Hash, "hash", "", "hash algorithm; see list_hashes (default sha256)")
			f.IntVar(&m.Iterations, "iterations", 0, "number of key derivation iterations (default 1)")
			return func(r *run) error { return do(r, m) }
		}
	}
	return []command{
		{
			use:     "encode VALUE [PASSPHRASE]",
			short:   "Encrypt a value for advanced.config",
			long:    "Without PASSPHRASE, the passphrase is read from standard input.",
			example: `encode '<<"s3cret">>'`,
			flags:   with(encode),
		},
		{
			use:   "decode VALUE [PASSPHRASE]",
			short: "Decrypt a value from advanced.config",
			flags: with(decode),
		},
		{
			use:     "encrypt_conf_value VALUE [PASSPHRASE]",
			short:   "Encrypt a value for rabbitmq.conf",
			long:    "Without PASSPHRASE, the passphrase is read from standard input.",
			example: "encrypt_conf_value s3cret",
			flags:   with(encode),
		},
		{
			use:   "decrypt_conf_value VALUE [PASSPHRASE]",
			short: "Decrypt a value from rabbitmq.conf",
			flags: with(decode),
		},
		{use: "list_ciphers", short: "List the ciphers for encrypting configuration values", do: func(r *run) error {
			r.banner("Listing supported ciphers ...")
			r.printResult("[" + strings.Join(sealed.Ciphers(), ",") + "]")
			return nil
		}},
		{
			use:   "list_hashes",
			short: "List the hash algorithms for encrypting configuration values",
			do: func(r *run) error {
				r.banner("Listing supported hash algorithms ...")
				r.printResult("[" + strings.Join(sealed.Hashes(), ",") + "]")
				return nil
			},
		},
	}
}

// forConf reports whether the command uses the rabbitmq.conf form instead of Erlang terms.
func (r *run) forConf() bool { return strings.HasSuffix(r.command.name(), "_conf_value") }

func encode(r *run, m sealed.Method) error {
	file, prefix, suffix := "advanced.config", `{encrypted,<<"`, `">>}`
	if r.forConf() {
		file, prefix, suffix = "rabbitmq.conf", "encrypted:", ""
	}
	r.banner("Encrypting value to be used in %s...", file)
	passphrase, err := r.password(r.args[1:])
	if err != nil {
		return err
	}
	text, err := m.Seal(unquoteTerm(r.args[0]), passphrase)
	if err != nil {
		return r.badArgument(err.Error())
	}
	r.printResult(prefix + text + suffix)
	return nil
}

func decode(r *run, m sealed.Method) error {
	kind := "an advanced.config (Erlang term)"
	if r.forConf() {
		kind = "a rabbitmq.conf string"
	}
	r.banner("Decrypting %s value...", kind)
	passphrase, err := r.password(r.args[1:])
	if err != nil {
		return err
	}
	text := strings.TrimPrefix(strings.TrimSpace(r.args[0]), "encrypted:")
	if inner, ok := strings.CutPrefix(strings.ReplaceAll(text, " ", ""), "{encrypted,"); ok {
		text = strings.TrimSuffix(inner, "}")
	}
	value, err := m.Open(unquoteTerm(text), passphrase)
	if err != nil {
		return failed(exitUnavailable, "Failed to decrypt the value: "+err.Error())
	}
	if !r.forConf() {
		value = `<<"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `">>`
	}
	r.printResult(value)
	return nil
}

// unquoteTerm removes the quoting from an Erlang binary, string or atom.
func unquoteTerm(term string) string {
	for _, quotes := range [][2]string{{`<<"`, `">>`}, {`"`, `"`}, {`'`, `'`}} {
		if inner, ok := strings.CutPrefix(term, quotes[0]); ok && strings.HasSuffix(inner, quotes[1]) {
			return strings.TrimSuffix(inner, quotes[1])
		}
	}
	return term
}
