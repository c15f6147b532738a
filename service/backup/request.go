package backup

import (
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/leveretmq/leveret/archive"
)

const (
	maxRecipients     = 32
	maxRecipientBytes = 4096 // a post-quantum key has about 2,000
)

// Request asks for a cluster backup.
type Request struct {
	Store       string   `json:"store,omitempty"`       // "" for a file
	Recipients  []string `json:"recipients,omitempty"`  // public keys of age
	Unencrypted bool     `json:"unencrypted,omitempty"` // allows a store without recipients
}

// RequestError describes an invalid Request.
type RequestError string

// Error implements error.
func (e RequestError) Error() string { return string(e) }

// resolve validates a request. Its errors quote no recipient, which may be a private key by mistake.
func (s *Service) resolve(r Request) (store archive.ObjectStore, recipients []age.Recipient, err error) {
	invalid := func(format string, values ...any) (archive.ObjectStore, []age.Recipient, error) {
		return nil, nil, RequestError(fmt.Sprintf(format, values...))
	}
	switch store = s.opt.Stores[r.Store]; {
	case r.Store != "" && store == nil:
		return invalid("the configuration has no store %.64q; define it with the keys archive.NAME.* on all nodes", r.Store)
	case r.Store != "" && len(r.Recipients) == 0 && !r.Unencrypted:
		return invalid("a backup contains password hashes, link URIs and messages, so a store needs a recipient; " +
			"pass --recipient with a key from age-keygen, or --unencrypted")
	case len(r.Recipients) > 0 && r.Unencrypted:
		return invalid("a backup with recipients is encrypted; omit the recipients or unencrypted")
	case len(r.Recipients) > maxRecipients:
		return invalid("a backup can have %d recipients at most", maxRecipients)
	case len(r.Recipients) == 0:
		return store, nil, nil
	}
	for i, text := range r.Recipients {
		parsed, err := age.ParseRecipients(strings.NewReader(keyLines([]byte(text))))
		if err != nil || len(parsed) != 1 || len(text) > maxRecipientBytes {
			return invalid("recipient %d is not a public key of age, which starts with age1; age-keygen creates one", i+1)
		}
		recipients = append(recipients, parsed...)
	}
	if _, err := age.Encrypt(io.Discard, recipients...); err != nil {
		return invalid("cannot encrypt to these recipients: %v", err)
	}
	return store, recipients, nil
}
