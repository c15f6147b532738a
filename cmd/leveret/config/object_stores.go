package config

import (
	"fmt"
	"strings"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/s3"
)

// ObjectStore is archive.NAME.*, a store that the policy keys archive and export can name.
type ObjectStore struct {
	Name    string
	Store   *s3.Store // nil if the settings are invalid
	options s3.Options
}

const maxStoreNameBytes = 64

func objectStoreKeys(stores *[]ObjectStore) (all []key) {
	store := entries(stores, 1, func(name string) ObjectStore { return ObjectStore{Name: name} })
	add := func(name string, field func(*s3.Options) setter) {
		all = append(all, key{name: "archive.$name." + name, set: func(s Setting) error {
			name := s.words()[1]
			const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"
			if len(name) > maxStoreNameBytes || strings.Trim(name, allowed) != "" {
				return s.errorf("the name of a store must consist of at most %d ASCII letters, digits, hyphens and "+
					"underscores", maxStoreNameBytes)
			}
			return store(func(o *ObjectStore) setter { return field(&o.options) })(s)
		}})
	}
	add("endpoint", func(o *s3.Options) setter { return nonEmptyString(&o.Endpoint) })
	add("bucket", func(o *s3.Options) setter { return nonEmptyString(&o.Bucket) })
	add("prefix", func(o *s3.Options) setter { return anyString(&o.Prefix) })
	add("region", func(o *s3.Options) setter { return nonEmptyString(&o.Region) })
	add("addressing", func(o *s3.Options) setter { return nonEmptyString(&o.Addressing) })
	add("cacertfile", func(o *s3.Options) setter { return nonEmptyString(&o.CAFile) })
	// A request without a timeout could stall the archive permanently.
	add("timeout", func(o *s3.Options) setter { return millisecondsBetween(&o.Timeout, time.Millisecond, time.Hour) })
	add("server_side_encryption", func(o *s3.Options) setter { return nonEmptyString(&o.ServerSideEncryption) })
	add("kms_key_id", func(o *s3.Options) setter { return nonEmptyString(&o.KMSKeyID) })
	add("storage_class", func(o *s3.Options) setter { return nonEmptyString(&o.StorageClass) })
	add("auth", func(o *s3.Options) setter { return nonEmptyString(&o.Auth) })
	add("auth_endpoint", func(o *s3.Options) setter { return nonEmptyString(&o.AuthEndpoint) })
	add("access_key_id", func(o *s3.Options) setter { return nonEmptyString(&o.AccessKeyID) })
	add("access_key_id_file", func(o *s3.Options) setter { return nonEmptyString(&o.AccessKeyIDFile) })
	add("secret_access_key", func(o *s3.Options) setter { return nonEmptyString(&o.SecretAccessKey) })
	add("secret_access_key_file", func(o *s3.Options) setter { return nonEmptyString(&o.SecretAccessKeyFile) })
	add("session_token", func(o *s3.Options) setter { return nonEmptyString(&o.SessionToken) })
	add("role_arn", func(o *s3.Options) setter { return nonEmptyString(&o.RoleARN) })
	add("web_identity_token_file", func(o *s3.Options) setter { return nonEmptyString(&o.WebIdentityTokenFile) })
	return all
}

// finishObjectStores creates the stores, which contacts none of them.
func (l *loader) finishObjectStores() {
	l.options.Archive = map[string]archive.ObjectStore{}
	for i := range l.options.ObjectStores {
		store := &l.options.ObjectStores[i]
		var err error
		if store.Store, err = s3.New(store.options); err != nil {
			l.fail(fmt.Errorf("archive.%s.%w", store.Name, err)) // the error starts with the key's last word
		}
		l.options.Archive[store.Name] = store.Store
	}
}

// objectStoreValues returns the settings of the stores, without their credentials.
func (o *Options) objectStoreValues() Values {
	all := Values{}
	for _, store := range o.ObjectStores {
		if store.Store == nil { // an invalid endpoint could contain a password
			continue
		}
		s := store.options
		all[store.Name] = Values{"endpoint": s.Endpoint, "bucket": s.Bucket, "prefix": s.Prefix, "region": s.Region,
			"addressing": s.Addressing, "cacertfile": s.CAFile, "auth": s.Auth, "storage_class": s.StorageClass,
			"server_side_encryption": s.ServerSideEncryption, "kms_key_id": s.KMSKeyID}
	}
	return all
}
