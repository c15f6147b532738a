package s3

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/leveretmq/leveret/internal/certs"
)

// Options configures a Store. The comments name each field's key below archive.NAME in a
// configuration file. The errors of New start with that key.
type Options struct {
	// Endpoint (endpoint) is the store's URL without a bucket, such as https://s3.eu-west-1.amazonaws.com.
	Endpoint string
	// Bucket (bucket) must exist. Prefix (prefix) is the directory in it, or empty.
	Bucket, Prefix string
	// Region (region) defaults to the region in an Amazon S3 endpoint, and otherwise to us-east-1.
	Region string
	// Addressing (addressing) is "path" to name the bucket in the URL's path, or "virtual_host" to name it
	// in the host name. The default, "auto", selects by the endpoint.
	Addressing string
	// CAFile (cacertfile) is a PEM file with the CA certificates to trust instead of the system's.
	CAFile string
	// Timeout (timeout) ends a request that makes no progress for this long. 0 means DefaultTimeout.
	Timeout time.Duration

	// Auth (auth) selects the source of the credentials. Empty means AuthStatic.
	Auth string
	// AccessKeyID (access_key_id), SecretAccessKey (secret_access_key) and the optional SessionToken
	// (session_token) are the credentials of AuthStatic.
	AccessKeyID, SecretAccessKey, SessionToken string
	// AccessKeyIDFile (access_key_id_file) and SecretAccessKeyFile (secret_access_key_file) name files that
	// hold those values. The store reads them again every few seconds, so keys can rotate without a restart.
	AccessKeyIDFile, SecretAccessKeyFile string
	// RoleARN (role_arn) and WebIdentityTokenFile (web_identity_token_file) configure AuthWebIdentity. They
	// default to the variables AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE.
	RoleARN, WebIdentityTokenFile string
	// AuthEndpoint (auth_endpoint) is the URL of the service that issues the credentials of AuthWebIdentity
	// or AuthInstance. The default is Amazon's, which AuthWebIdentity uses only for an Amazon S3 endpoint.
	AuthEndpoint string

	// ServerSideEncryption (server_side_encryption) is "AES256" or "aws:kms", and KMSKeyID (kms_key_id) selects
	// the key for "aws:kms". Empty values leave the choice to the store.
	ServerSideEncryption, KMSKeyID string
	// StorageClass (storage_class) is the class of new objects, such as STANDARD_IA, or empty for the default.
	StorageClass string
}

// Values of Options.Auth. A store never falls back from one source to another.
const (
	AuthStatic      = "static"       // the keys in Options, or in the files that it names
	AuthEnvironment = "environment"  // AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN
	AuthWebIdentity = "web_identity" // a token file, which a security token service exchanges for keys
	AuthInstance    = "instance"     // the metadata service of the virtual machine or container
)

// DefaultTimeout is the default of Options.Timeout.
const DefaultTimeout = 30 * time.Second

// maxPrefixBytes leaves room for the longest key of an exported file within S3's 1,024 bytes.
const maxPrefixBytes = 256

// parseURL parses the URL in an option. Its error does not quote text, which could contain a password.
func parseURL(key, text string) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, fmt.Errorf("%s must be a URL that starts with https:// or http://", key)
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("%s must not contain a user, a password or a query", key)
	}
	return u, nil
}

func (o *Options) endpoint() (*url.URL, error) {
	if o.Endpoint == "" {
		return nil, errors.New("endpoint is missing; set it to the store's URL, such as https://s3.eu-west-1.amazonaws.com")
	}
	u, err := parseURL("endpoint", o.Endpoint)
	if err == nil && strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("endpoint must not have a path; set bucket and prefix instead")
	}
	return u, err
}

// location validates the bucket, and returns the prefix with a final slash unless it is empty.
func (o *Options) location() (prefix string, err error) {
	if o.Bucket == "" {
		return "", errors.New("bucket is missing; set it to the name of an existing bucket")
	}
	if s3utils.CheckValidBucketName(o.Bucket) != nil {
		return "", errors.New("bucket must be a name of 3 to 63 letters, digits, dots and hyphens")
	}
	if prefix = strings.Trim(o.Prefix, "/"); prefix == "" {
		return "", nil
	}
	isInvalid := func(directory string) bool { return strings.Trim(directory, ".") == "" || !isWord(directory, "-._=") }
	if len(prefix) >= maxPrefixBytes || slices.ContainsFunc(strings.Split(prefix, "/"), isInvalid) {
		return "", fmt.Errorf("prefix must be a path such as leveret/production, of fewer than %d ASCII letters, "+
			"digits and characters of /-._=", maxPrefixBytes)
	}
	return prefix + "/", nil
}

// isWord reports whether text consists of ASCII letters, digits and the characters in more.
func isWord(text, more string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune(more, c)
	})
}

// region is never empty, because the client would then ask for the bucket's location, which needs a
// further permission.
func (o *Options) region(endpoint *url.URL) (string, error) {
	if !isWord(o.Region, "-_") {
		return "", errors.New("region must be a name such as eu-west-1")
	}
	return cmp.Or(o.Region, s3utils.GetRegionFromURL(*endpoint), "us-east-1"), nil
}

func (o *Options) lookup() (minio.BucketLookupType, error) {
	switch o.Addressing {
	case "", "auto":
		return minio.BucketLookupAuto, nil
	case "path":
		return minio.BucketLookupPath, nil
	case "virtual_host":
		return minio.BucketLookupDNS, nil
	}
	return 0, errors.New("addressing must be auto, path or virtual_host")
}

// putOptions returns the options of all uploads.
func (o *Options) putOptions() (put minio.PutObjectOptions, err error) {
	// The signature covers the header Content-MD5, which makes a second hash of the data unnecessary.
	put = minio.PutObjectOptions{DisableContentSha256: true, StorageClass: o.StorageClass}
	switch {
	case !isWord(o.StorageClass, "-_") || o.StorageClass == "GLACIER" || o.StorageClass == "DEEP_ARCHIVE":
		err = errors.New("storage_class must be a class whose objects can be read immediately, such as STANDARD_IA")
	case !isWord(o.KMSKeyID, "-_:/."):
		err = errors.New("kms_key_id must be the ID, the alias or the ARN of a key")
	case o.ServerSideEncryption == "aws:kms":
		put.ServerSideEncryption, err = encrypt.NewSSEKMS(o.KMSKeyID, nil)
	case o.KMSKeyID != "":
		err = errors.New("kms_key_id needs server_side_encryption = aws:kms")
	case o.ServerSideEncryption == "AES256":
		put.ServerSideEncryption = encrypt.NewSSE()
	case o.ServerSideEncryption != "":
		err = errors.New("server_side_encryption must be AES256 or aws:kms")
	}
	return put, err
}

func (o *Options) tlsConfig(endpoint *url.URL) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if o.CAFile == "" {
		return config, nil
	}
	if endpoint.Scheme != "https" {
		return nil, errors.New("cacertfile needs an endpoint that starts with https://")
	}
	var err error
	if config.RootCAs, err = certs.LoadPool(o.CAFile, os.ReadFile); err != nil {
		return nil, fmt.Errorf("cacertfile cannot be read: %w", err)
	}
	return config, nil
}
