package certs

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"hash"
)

var (
	errPassword = errors.New("the key is encrypted and the password is missing or wrong")
	errCipher   = errors.New("unsupported key encryption; convert the key with openssl pkcs8 -topk8 -v2 aes-256-cbc")
)

// decryptKey returns the first encrypted private key of a PEM file, decrypted and PEM-encoded. If
// the file has no encrypted key, it returns text unchanged.
func decryptKey(text []byte, password string) ([]byte, error) {
	for rest := text; ; {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		switch {
		case block == nil:
			return text, nil
		case block.Headers["DEK-Info"] != "":
			der, err := decryptLegacyPEM(block, password)
			return pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: der}), err
		case block.Type == "ENCRYPTED PRIVATE KEY":
			der, err := decryptPKCS8(block.Bytes, password)
			return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
		}
	}
}

// decryptLegacyPEM decrypts a key in the format that OpenSSL used before version 1.0.
func decryptLegacyPEM(block *pem.Block, password string) ([]byte, error) {
	//lint:ignore SA1019 the format is weak, but many keys use it and RabbitMQ accepts them
	der, err := x509.DecryptPEMBlock(block, []byte(password))
	switch {
	case errors.Is(err, x509.IncorrectPasswordError):
		return nil, errPassword
	case err != nil:
		return nil, errCipher
	}
	return der, nil
}

// The ASN.1 structures of RFC 5958 and RFC 8018.
type (
	encryptedKey struct {
		Algorithm struct {
			ID     asn1.ObjectIdentifier
			Params pbes2Params
		}
		Data []byte
	}
	pbes2Params struct {
		Derive struct {
			ID     asn1.ObjectIdentifier
			Params pbkdf2Params
		}
		Cipher struct {
			ID asn1.ObjectIdentifier
			IV []byte
		}
	}
	pbkdf2Params struct {
		Salt       []byte
		Iterations int
		KeyLength  int                      `asn1:"optional"`
		Hash       pkix.AlgorithmIdentifier `asn1:"optional"`
	}
)

// maxIterations bounds the CPU time that a key file can make decryptPKCS8 spend.
const maxIterations = 10_000_000

// decryptPKCS8 decrypts a key in OpenSSL's default format: PBES2 with PBKDF2, and AES or triple DES
// in CBC mode.
func decryptPKCS8(der []byte, password string) ([]byte, error) {
	var k encryptedKey
	if rest, err := asn1.Unmarshal(der, &k); err != nil || len(rest) > 0 {
		return nil, errCipher
	}
	d, c := k.Algorithm.Params.Derive, k.Algorithm.Params.Cipher
	kind := map[string]struct {
		size int // key size in bytes
		make func(key []byte) (cipher.Block, error)
	}{
		"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher}, // AES-128-CBC
		"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher}, // AES-192-CBC
		"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher}, // AES-256-CBC
		"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher},
	}[c.ID.String()]
	digest := map[string]func() hash.Hash{
		"":                   sha1.New, // the default
		"1.2.840.113549.2.7": sha1.New, // HMAC with SHA-1
		"1.2.840.113549.2.9": sha256.New, "1.2.840.113549.2.10": sha512.New384, "1.2.840.113549.2.11": sha512.New,
	}[d.Params.Hash.Algorithm.String()]
	const pbes2, pbkdf2ID = "1.2.840.113549.1.5.13", "1.2.840.113549.1.5.12"
	switch {
	case k.Algorithm.ID.String() != pbes2, d.ID.String() != pbkdf2ID, kind.make == nil, digest == nil,
		d.Params.Iterations > maxIterations:
		return nil, errCipher
	case password == "":
		return nil, errPassword
	}
	key, err := pbkdf2.Key(digest, password, d.Params.Salt, d.Params.Iterations, kind.size)
	if err != nil {
		return nil, err
	}
	block, err := kind.make(key)
	if err != nil {
		return nil, err
	}
	if len(c.IV) != block.BlockSize() || len(k.Data) == 0 || len(k.Data)%block.BlockSize() != 0 {
		return nil, errCipher
	}
	plain := make([]byte, len(k.Data))
	cipher.NewCBCDecrypter(block, c.IV).CryptBlocks(plain, k.Data)
	return unpad(plain)
}

// unpad removes PKCS #7 padding, in which every byte equals the length of the padding. Invalid
// padding means that the password was wrong.
func unpad(b []byte) ([]byte, error) {
	n := int(b[len(b)-1])
	if n == 0 || n > aes.BlockSize || n > len(b) {
		return nil, errPassword
	}
	for _, c := range b[len(b)-n:] {
		if int(c) != n {
			return nil, errPassword
		}
	}
	return b[:len(b)-n], nil
}
