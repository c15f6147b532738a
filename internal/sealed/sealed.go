// Package sealed encrypts and decrypts configuration values in the format of `rabbitmqctl encode`.
// That format is the base64 encoding of a salt, an initialization vector and the encrypted value.
// The plaintext is an Erlang term, and the key is derived from a passphrase with PBKDF2.
package sealed

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"slices"

	//lint:ignore SA1019 it is weak, but RabbitMQ has it, and files that it has made are to be read
	"golang.org/x/crypto/blowfish"
)

// Method holds the encryption parameters. The zero value is RabbitMQ's default.
type Method struct {
	Cipher     string // Erlang's name; the default is aes_128_cbc
	Hash       string // the default is sha256
	Iterations int    // of PBKDF2; the default is 1
}

const saltSize = 16

// MaxIterations is the maximum number of PBKDF2 iterations. That many take about a minute.
const MaxIterations = 100_000_000

// algorithm is a block cipher in one of the modes below.
type algorithm struct {
	name     string
	keySize  int // in bytes
	newBlock func(key []byte) (cipher.Block, error)
	mode     mode
}

type mode int

const (
	cbc mode = iota
	cfb
	ctr
)

// algorithms lists the supported ciphers. aes_cbc128 and aes_cbc256 are the names in old versions
// of Erlang.
var algorithms = []algorithm{
	{"aes_128_cbc", 16, aes.NewCipher, cbc},
	{"aes_cbc128", 16, aes.NewCipher, cbc},
	{"aes_192_cbc", 24, aes.NewCipher, cbc},
	{"aes_256_cbc", 32, aes.NewCipher, cbc},
	{"aes_cbc256", 32, aes.NewCipher, cbc},
	{"aes_128_cfb128", 16, aes.NewCipher, cfb},
	{"aes_192_cfb128", 24, aes.NewCipher, cfb},
	{"aes_256_cfb128", 32, aes.NewCipher, cfb},
	{"aes_128_ctr", 16, aes.NewCipher, ctr},
	{"aes_192_ctr", 24, aes.NewCipher, ctr},
	{"aes_256_ctr", 32, aes.NewCipher, ctr},
	{"des_ede3_cbc", 24, des.NewTripleDESCipher, cbc},
	{"des3_cbc", 24, des.NewTripleDESCipher, cbc},
	// RabbitMQ's guide uses the latter
	{"blowfish_cbc", 16, newBlowfish, cbc},
	{"blowfish_cfb64", 16, newBlowfish, cfb},
}

func newBlowfish(key []byte) (cipher.Block, error) { return blowfish.NewCipher(key) }

type digest struct {
	name    string
	newHash func() hash.Hash
}

var digests = []digest{
	{"sha", sha1.New},
	{"sha224", sha256.New224},
	{"sha256", sha256.New},
	{"sha384", sha512.New384},
	{"sha512", sha512.New},
	{"sha3_224", func() hash.Hash { return sha3.New224() }},
	{"sha3_256", func() hash.Hash { return sha3.New256() }},
	{"sha3_384", func() hash.Hash { return sha3.New384() }},
	{"sha3_512", func() hash.Hash { return sha3.New512() }},
}

// Ciphers returns the valid values of Method.Cipher.
func Ciphers() (names []string) {
	for _, a := range algorithms {
		names = append(names, a.name)
	}
	return names
}

// Hashes returns the valid values of Method.Hash.
func Hashes() (names []string) {
	for _, d := range digests {
		names = append(names, d.name)
	}
	return names
}

// ErrDecrypt is returned if the passphrase or Method differs from the one that encrypted the value.
var ErrDecrypt = errors.New("cannot decrypt the value: " +
	"the passphrase, cipher, hash or number of iterations differs from the one used to encrypt it")

// Open decrypts text, which is what `encode` prints between <<" and ">>.
func (m Method) Open(text, passphrase string) (string, error) {
	data, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return "", errors.New("the encrypted value is not valid base64")
	}
	block, mode, err := m.cipher(passphrase, data[:min(saltSize, len(data))])
	if err != nil {
		return "", err
	}
	size, unit := block.BlockSize(), 1
	if mode == cbc {
		unit = size
	}
	if len(data) < saltSize+size+unit || (len(data)-saltSize-size)%unit != 0 {
		return "", errors.New("the encrypted value is truncated")
	}
	iv, payload := data[saltSize:saltSize+size], data[saltSize+size:]
	switch mode {
	case cbc:
		cipher.NewCBCDecrypter(block, iv).CryptBlocks(payload, payload)
	case cfb:
		cryptCFB(block, iv, payload, false)
	case ctr:
		cipher.NewCTR(block, iv).XORKeyStream(payload, payload)
	}
	padding := int(payload[len(payload)-1])
	if padding == 0 || padding > unit {
		return "", ErrDecrypt
	}
	return readTerm(payload[:len(payload)-padding])
}

// Seal encrypts value as an Erlang binary.
func (m Method) Seal(value, passphrase string) (string, error) {
	salt := make([]byte, saltSize)
	_, _ = rand.Read(salt) // never fails
	block, mode, err := m.cipher(passphrase, salt)
	if err != nil {
		return "", err
	}
	iv := make([]byte, block.BlockSize())
	_, _ = rand.Read(iv)
	payload, unit := appendBinary(nil, value), 1
	if mode == cbc {
		unit = len(iv)
	}
	padding := unit - len(payload)%unit
	payload = append(payload, bytes.Repeat([]byte{byte(padding)}, padding)...)
	head := slices.Concat(salt, iv)
	switch mode {
	case cbc:
		cipher.NewCBCEncrypter(block, iv).CryptBlocks(payload, payload)
	case cfb:
		cryptCFB(block, iv, payload, true)
	case ctr:
		cipher.NewCTR(block, iv).XORKeyStream(payload, payload)
	}
	return base64.StdEncoding.EncodeToString(append(head, payload...)), nil
}

// cryptCFB encrypts or decrypts text in place in CFB mode. The standard library has deprecated its
// implementation because CFB is a poor choice, but existing values use it.
func cryptCFB(block cipher.Block, iv, text []byte, encrypt bool) {
	key, last := make([]byte, len(iv)), slices.Clone(iv)
	for ; len(text) > 0; text = text[min(len(text), len(key)):] {
		block.Encrypt(key, last)
		part := text[:min(len(text), len(key))]
		if !encrypt {
			copy(last, part)
		}
		subtle.XORBytes(part, part, key)
		if encrypt {
			copy(last, part)
		}
	}
}

// cipher derives the key from passphrase and salt, and returns the block cipher and its mode.
func (m Method) cipher(passphrase string, salt []byte) (cipher.Block, mode, error) {
	if m.Cipher == "" {
		m.Cipher = "aes_128_cbc"
	}
	if m.Hash == "" {
		m.Hash = "sha256"
	}
	if m.Iterations == 0 {
		m.Iterations = 1
	}
	a := slices.IndexFunc(algorithms, func(a algorithm) bool { return a.name == m.Cipher })
	d := slices.IndexFunc(digests, func(d digest) bool { return d.name == m.Hash })
	switch {
	case a < 0:
		return nil, 0, fmt.Errorf("unsupported cipher %s: encrypt the value again with aes_256_cbc", m.Cipher)
	case d < 0:
		return nil, 0, fmt.Errorf("unsupported hash %s: encrypt the value again with sha512", m.Hash)
	case m.Iterations < 1 || m.Iterations > MaxIterations:
		return nil, 0, fmt.Errorf("the number of iterations must be between 1 and %d", MaxIterations)
	}
	key, err := pbkdf2.Key(digests[d].newHash, passphrase, salt, m.Iterations, algorithms[a].keySize)
	if err != nil {
		return nil, 0, err
	}
	block, err := algorithms[a].newBlock(key)
	return block, algorithms[a].mode, err
}
