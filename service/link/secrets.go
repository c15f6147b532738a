package link

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// Only administrators and a link's user can read its passwords. Other users must not get them, or what they open, by
// changing the link.

// HideSecrets is HidePasswords for any JSON value. It returns a value without passwords unchanged.
func HideSecrets(value json.RawMessage) json.RawMessage {
	var list []json.RawMessage
	var result any
	switch keys := keysOf(value); {
	case len(keys) > 0:
		result = HidePasswords(value)
	case json.Unmarshal(value, &list) == nil && len(list) > 0:
		for i := range list {
			list[i] = HideSecrets(list[i])
		}
		result = list
	case anyLogin.Match(value):
		result = hidden
	}
	if text, _ := json.Marshal(result); bytes.Contains(text, []byte(hidden)) { // the parts are valid JSON
		return text
	}
	return value
}

func hasPasswords(value json.RawMessage) bool { return !bytes.Equal(HideSecrets(value), value) }

// hasMask reports whether a value that a user has sent has the mask in place of a whole password.
func hasMask(value json.RawMessage) (found bool) {
	for key, v := range keysOf(value) {
		if _, isURI := protocolKeys[key]; isURI {
			mapURIs(v, func(uri string) string {
				found = found || strings.Contains(uri, hidden) && hideInURI(uri) == uri
				return uri
			})
		}
	}
	return found
}

// restorePasswords returns the value of p with the stored passwords in place of the masks, under the rules of
// applyChanges, and the result of ownerAfter.
func (m *Manager) restorePasswords(
	ctx context.Context, user *broker.User, p meta.Parameter,
) (value json.RawMessage, owner string, err error) {
	if _, err := m.broker.Parameters.Get(p.ParameterName); err != nil {
		return nil, "", invalid(hidden + " stands for a stored password, and the link is new; enter the password")
	}
	old, links, err := m.lookUp(ctx, p.ParameterName)
	if err != nil {
		return nil, "", err
	}
	changes := keysOf(p.Value)
	for key := range keysOf(old.Value) {
		if changes[key] == nil {
			changes[key] = json.RawMessage("null")
		}
	}
	if value, err = applyChanges(old.Value, changes); err != nil || user.HasTag("administrator") {
		return value, "", err
	}
	if err := m.authorizeChange(ctx, user, old, links); err != nil { // the link may restart under its old owner
		return nil, "", invalid(err.Error())
	}
	owner, err = ownerAfter(user, old.LinkParameter, value, changes)
	return value, owner, err
}

// tuningKeys decide neither what a link reads nor where it writes.
var tuningKeys = []string{"ack-mode", "prefetch-count", "reconnect-delay", "src-prefetch-count"}

// ownerAfter returns the user of a link whose value a user, who is no administrator, has changed from old to next. That
// is this user, unless next keeps a password that is hidden from the user. Such a link keeps its owner, and may only be
// tuned: another queue or destination would let the user read whatever the password opens.
func ownerAfter(user *broker.User, old broker.LinkParameter, next json.RawMessage, changes Keys) (string, error) {
	before, after, keepsPassword := keysOf(old.Value), keysOf(next), false
	for key, v := range after {
		one, _ := json.Marshal(Keys{key: v}) // v is valid JSON
		keepsPassword = keepsPassword || !sameJSON(changes[key], v) && hasPasswords(one)
	}
	switch {
	case !keepsPassword:
		return user.Name(), nil
	case old.Unowned: // it has no owner to keep
		return "", invalid("the link has never run; to resume it, enter its passwords again or ask an administrator")
	case old.User == user.Name():
		return old.User, nil
	}
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if !slices.Contains(tuningKeys, key) && !sameJSON(before[key], after[key]) {
			return "", invalid(fmt.Sprintf("another user has set the link's passwords; to change %s, enter them "+
				"again or ask an administrator", key))
		}
	}
	return old.User, nil
}

// sameJSON ignores formatting and the order of members. An absent value equals null.
func sameJSON(x, y json.RawMessage) bool {
	var a, b any
	_, _ = json.Unmarshal(x, &a), json.Unmarshal(y, &b)
	return reflect.DeepEqual(a, b)
}

// checkOtherSource checks a user who makes an upstream read a queue or exchange of another name than the local one. The
// user may not know the upstream's password, and must be allowed to read that name in the link's virtual host.
func (m *Manager) checkOtherSource(user *broker.User, vhost string, kind Kind, name string) error {
	if err := m.checkUpstreamAccess(user, &definition{Key: Key{Kind: kind}, upstreamName: name}, vhost); err != nil {
		return fmt.Errorf("to federate '%s' under another name, user %q needs the read permission on that name: %w",
			name, user.Name(), err)
	}
	return nil
}

// checkMembers applies checkOtherSource to the members of an upstream set.
func (m *Manager) checkMembers(user *broker.User, p *parsedParameter) error {
	if user.HasTag("administrator") {
		return nil
	}
	for _, member := range p.members {
		u := member.apply(upstream{})
		for kind, name := range map[Kind]string{FederatedQueue: u.queue, FederatedExchange: u.exchange} {
			if name == "" || m.knowsUpstream(user, p.VHost, member.upstream) {
				continue
			}
			if err := m.checkOtherSource(user, p.VHost, kind, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// knowsUpstream reports whether an upstream exists, and hides nothing from a user.
func (m *Manager) knowsUpstream(user *broker.User, vhost, name string) bool {
	p, err := m.broker.Parameters.Get(meta.ParameterName{Component: broker.ComponentUpstream, VHost: vhost, Name: name})
	return err == nil && bytes.Equal(m.broker.Parameters.ValueFor(user, p), p.Value)
}
