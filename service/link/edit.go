package link

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/amqp/client"
	"github.com/leveretmq/leveret/broker"
)

// Keys holds the keys of a shovel or an upstream.
type Keys map[string]json.RawMessage

func keysOf(value json.RawMessage) Keys {
	var keys Keys
	if json.Unmarshal(value, &keys) != nil || keys == nil { // an import stores any value
		return Keys{}
	}
	return keys
}

// hidden stands for a stored password.
const hidden = broker.Mask

var (
	secretName  = regexp.MustCompile(`(?i)pass|secret|ur[il]`)
	secretQuery = regexp.MustCompile(`(?i)([?&][^=&]*(?:password|secret)[^=&]*=)[^&]*`)
	anyLogin    = regexp.MustCompile(`://[^"]*@`)
)

// protocolKeys maps the keys that hold URIs to the keys that decide how they are used.
var protocolKeys = map[string]string{"src-uri": "src-protocol", "dest-uri": "dest-protocol", "uri": ""} // read-only

// HidePasswords returns the keys of a parameter's value, with "****" in place of each password.
func HidePasswords(value json.RawMessage) Keys {
	keys := keysOf(value)
	for key, v := range keys {
		if _, isURI := protocolKeys[key]; isURI {
			keys[key] = mapURIs(v, hideInURI)
		} else if secretName.MatchString(key) || anyLogin.Match(v) { // such as a misspelt key of an import
			keys[key] = nil
		}
		if keys[key] == nil {
			keys[key] = json.RawMessage(`"` + hidden + `"`)
		}
	}
	return keys
}

func hideInURI(uri string) string {
	if _, err := client.ParseURI(uri, ""); err != nil {
		return hidden // any part of it may be the password
	}
	scheme, rest, _ := strings.Cut(uri, "://")
	at := strings.LastIndexByte(rest, '@') + 1
	login := rest[:at]
	if strings.Contains(login, "?") && secretQuery.MatchString(login) { // the @ may be part of that password
		return hidden
	}
	if user, _, hasPassword := strings.Cut(login, ":"); hasPassword {
		login = user + ":" + hidden + "@"
	}
	return scheme + "://" + login + secretQuery.ReplaceAllString(rest[at:], "${1}"+hidden)
}

// mapURIs applies f to a string, or to each string of a list. It returns nil for any other value.
func mapURIs(v json.RawMessage, f func(string) string) (result json.RawMessage) {
	var one string
	var list []string
	if json.Unmarshal(v, &one) == nil {
		result, _ = json.Marshal(f(one)) // strings always encode
	} else if json.Unmarshal(v, &list) == nil {
		for i := range list {
			list[i] = f(list[i])
		}
		result, _ = json.Marshal(list)
	}
	return result
}

// applyChanges returns a parameter's value with changed keys. null removes a key.
//
// A URI keeps its hidden password only if nothing else in it changes, and nor does its protocol. Otherwise the
// password could go to another host, or travel without TLS or its verification.
func applyChanges(value json.RawMessage, changes Keys) (_ json.RawMessage, err error) {
	old, shown := keysOf(value), HidePasswords(value)
	next := maps.Clone(old)
	for key, v := range changes {
		if string(v) == "null" {
			delete(next, key)
		} else if !bytes.Equal(v, shown[key]) {
			next[key], shown[key] = v, v
		}
	}
	for key, protocol := range protocolKeys {
		var stored []string
		if old.protocol(protocol) == next.protocol(protocol) {
			mapURIs(old[key], func(uri string) string { stored = append(stored, uri); return uri })
		}
		restore := func(uri string) string {
			if i := slices.IndexFunc(stored, func(s string) bool { return hideInURI(s) == uri }); i >= 0 {
				uri = stored[i]
				stored = slices.Delete(stored, i, i+1) // two URIs may differ only in their passwords
			} else if strings.Contains(uri, hidden) {
				err = invalid(key + " or its protocol has changed, so enter its password again")
			}
			return uri
		}
		if next[key] != nil {
			if restored := mapURIs(shown[key], restore); restored != nil {
				next[key] = restored
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(next)
}

func (k Keys) protocol(key string) string {
	name := "amqp091"
	_ = json.Unmarshal(k[key], &name) // parseShovel reports a value of another type
	return name
}

// Edit changes some keys of a shovel or an upstream; see applyChanges. Unless revision is 0, it must be the current
// one. Unlike Set, Edit checks the risks of the restart, and an administrator's edit leaves the link to its user,
// unless that user was deleted.
func (m *Manager) Edit(ctx context.Context, q Request, changes Keys, revision uint64) error {
	old, links, err := m.lookUp(ctx, q.ParameterName)
	if err != nil {
		return err
	}
	if revision != 0 && revision != old.Revision {
		return broker.ErrLinkChanged
	}
	p := old.LinkParameter
	if p.Value, err = applyChanges(p.Value, changes); err != nil {
		return err
	}
	if !q.User.HasTag("administrator") {
		if p.User, err = ownerAfter(q.User, old.LinkParameter, p.Value, changes); err != nil {
			return err
		}
	} else if _, err := m.store.User(p.User); err != nil {
		p.User = ""
	}
	next := parseParameter(p)
	if next.err != nil {
		return next.err
	}
	if err := m.checkSize(p.Value); err != nil {
		return err
	}
	if err := cmp.Or(m.authorizeChange(ctx, q.User, old, links), m.authorize(ctx, q.User, next)); err != nil {
		return invalid(err.Error())
	}
	if err := q.checkRisks(links, func(d *definition, s *Status) []string {
		return m.editRisks(ctx, d, s, next)
	}); err != nil {
		return err
	}
	keepCount := old.Paused && old.err == nil && old.shovel != nil && old.shovel.countsLike(next.shovel)
	if err = m.store.Replace(ctx, p, keepCount); err != nil {
		return err
	}
	if p.User != old.User {
		m.logger.Info("link has a new owner after an edit", "vhost", broker.EscapeForLog(q.VHost),
			"component", q.Component, "name", broker.EscapeForLog(q.Name), "by", broker.EscapeForLog(q.User.Name()),
			"previous_owner", broker.EscapeForLog(cmp.Or(old.User, "administrators")))
	}
	m.Refresh(ctx)
	return nil
}
