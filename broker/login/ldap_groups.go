package login

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/go-ldap/ldap/v3"
)

// A search for a membership also finds nothing if the group is unreadable or the user's DN names no entry. Usually that
// refuses access anyway. Under not it would grant access, so more searches confirm the result there.

func memberFilter(attribute, dn string) string {
	return "(" + attribute + "=" + ldap.EscapeFilter(dn) + ")"
}

// inGroup reports whether the user is a direct member of group.
func (l *queryContext) inGroup(group, attribute string) (bool, error) {
	member, err := l.entryMatches(group, memberFilter(attribute, l.vars["user_dn"]))
	if member || err != nil || !l.negated {
		return member, err
	}
	return false, l.confirmNotInGroup(group, attribute)
}

// confirmNotInGroup returns an error unless the server states that the user exists and is no direct member of group.
func (l *queryContext) confirmNotInGroup(group, attribute string) error {
	user := l.vars["user_dn"]
	// A filter that the server cannot evaluate matches nothing, and neither does its negation (RFC 4511, 4.5.1.7).
	switch outside, err := l.entryMatches(group, "(!"+memberFilter(attribute, user)+")"); {
	case err != nil:
		return err
	case !outside:
		return fmt.Errorf("the server does not confirm that %.200q is missing from %s of %.200q", user, attribute, group)
	case strings.EqualFold(attribute, "memberUid"): // holds names instead of DNs
		return nil
	}
	_, err := l.entry(user, noAttributes)
	return err
}

const maxNestedGroups = 1000 // limit on a user's direct and indirect groups

// inNestedGroup reports whether the user is a member of group, directly or through other groups.
func (l *queryContext) inNestedGroup(group, attribute string, scope int) (bool, error) {
	if l.groupBase == "" {
		return false, errors.New("in_group_nested has no search base: set auth_ldap.group_lookup_base")
	}
	target, err := ldap.ParseDN(group)
	if err != nil {
		return false, err
	}
	seen, next, referral := map[string]bool{}, []string{l.vars["user_dn"]}, ""
	for len(next) > 0 && len(seen) < maxNestedGroups {
		found, err := l.search(l.groupBase, scope, memberFilter(attribute, next[0]), maxNestedGroups, noAttributes)
		if err != nil {
			return false, err
		}
		if i := slices.IndexFunc(found.Referrals, mayHoldGroups); i >= 0 {
			referral = found.Referrals[i]
		}
		next = next[1:]
		for _, e := range found.Entries {
			dn, err := ldap.ParseDN(e.DN)
			if err == nil && dn.EqualFold(target) {
				return true, nil
			}
			if key := strings.ToLower(e.DN); !seen[key] {
				seen[key] = true
				next = append(next, e.DN)
			}
		}
	}
	switch {
	case len(next) > 0:
		return false, fmt.Errorf("in_group_nested exceeded the limit of %d groups", maxNestedGroups)
	case !l.negated:
		return false, nil
	case referral != "":
		return false, fmt.Errorf("some groups are on another server, %.200q; narrow auth_ldap.group_lookup_base", referral)
	case !isInScope(target, l.groupBase, scope):
		return false, fmt.Errorf("the search below auth_ldap.group_lookup_base cannot find the group %.200q", group)
	}
	return false, l.confirmNotInGroup(group, attribute)
}

// mayHoldGroups is false for the referrals that Active Directory adds to every search from a domain's root.
func mayHoldGroups(referral string) bool {
	u, err := url.Parse(strings.ToLower(referral))
	if err != nil {
		return true
	}
	first, _, _ := strings.Cut(u.Path, ",")
	return !slices.Contains([]string{"/cn=configuration", "/dc=domaindnszones", "/dc=forestdnszones"}, first)
}

func isInScope(dn *ldap.DN, base string, scope int) bool {
	root, err := ldap.ParseDN(base)
	switch {
	case err != nil:
		return false
	case scope == ldap.ScopeSingleLevel:
		return root.AncestorOfFold(dn) && len(dn.RDNs) == len(root.RDNs)+1
	}
	return root.AncestorOfFold(dn) || root.EqualFold(dn)
}
