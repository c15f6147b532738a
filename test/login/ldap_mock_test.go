package login_test

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"

	"github.com/leveretmq/leveret/broker/login"
)

// mockDirectory starts an in-process LDAP server and returns its port. It accepts every bind, and answers
// in_group queries with member. A search below cn=elsewhere ends with a referral, and one below dc=forest
// includes a referral to a child domain. The entry cn=large has the members m0 to m3, and returns two at a time.
func mockDirectory(t *testing.T, member func(user, group string) bool) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var served sync.WaitGroup
	t.Cleanup(func() { // runs after the clients, which are started later, have closed their connections
		_ = l.Close()
		served.Wait()
	})
	served.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			served.Go(func() { serveLDAP(c, member) })
		}
	})
	return portOf(t, l.Addr().String())
}

func sequence(elements ...*ber.Packet) *ber.Packet {
	p := ber.NewSequence("")
	for _, e := range elements {
		p.AppendChild(e)
	}
	return p
}

func serveLDAP(c net.Conn, member func(user, group string) bool) {
	defer c.Close()
	for {
		request, err := ber.ReadPacket(c)
		if err != nil {
			return
		}
		reply := func(operation ber.Tag, fields ...*ber.Packet) {
			message := ber.NewSequence("")
			body := ber.Encode(ber.ClassApplication, ber.TypeConstructed, operation, nil, "")
			for _, f := range fields {
				body.AppendChild(f)
			}
			message.AppendChild(request.Children[0]) // the message ID
			message.AppendChild(body)
			_, _ = c.Write(message.Bytes()) // the next read fails, too
		}
		text := func(s string) *ber.Packet {
			return ber.NewString(ber.ClassUniversal, ber.TypePrimitive, ber.TagOctetString, s, "")
		}
		result := func(operation ber.Tag, code int) {
			reply(operation, ber.NewInteger(ber.ClassUniversal, ber.TypePrimitive, ber.TagEnumerated, code, ""),
				text(""), text(""))
		}
		switch op := request.Children[1]; op.Tag {
		case ldap.ApplicationBindRequest:
			result(ldap.ApplicationBindResponse, ldap.LDAPResultSuccess)
		case ldap.ApplicationSearchRequest:
			base, filter := op.Children[0].Data.String(), op.Children[6]
			if base == "cn=elsewhere" {
				result(ldap.ApplicationSearchResultDone, ldap.LDAPResultReferral)
				continue
			}
			negated := filter.Tag == ldap.FilterNot
			if negated {
				filter = filter.Children[0]
			}
			switch {
			case base == "dc=forest":
				reply(ldap.ApplicationSearchResultReference, text("ldap://child.invalid/dc=child,dc=forest"))
			case base == "cn=large":
				name, first := "member;range=0-1", 0
				if op.Children[7].Children[0].Data.String() == "member;range=2-*" {
					name, first = "member;range=2-*", 2
				}
				values := sequence(text(fmt.Sprint("m", first)), text(fmt.Sprint("m", first+1)))
				reply(ldap.ApplicationSearchResultEntry, text(base), sequence(sequence(text(name), values)))
			case filter.Tag == ldap.FilterPresent,
				member(filter.Children[1].Data.String(), strings.TrimPrefix(base, "cn=")) != negated:
				reply(ldap.ApplicationSearchResultEntry, text(base), sequence())
			}
			result(ldap.ApplicationSearchResultDone, ldap.LDAPResultSuccess)
		}
	}
}

// A group that cannot be read never grants access; the query succeeds only if another operand
// decides it.
func TestLDAPErrorNeverGrants(t *testing.T) {
	port := mockDirectory(t, func(_, group string) bool { return group == "yes" })
	operands := strings.NewReplacer("YES", `{in_group, "cn=yes"}`, "NO", `{in_group, "cn=no"}`, "ERROR", `{in_group, "cn=elsewhere"}`)
	for query, want := range map[string]bool{
		`{'not', ERROR}`:                          false,
		`{'not', {'or', [NO]}}`:                   true,
		`{'not', {'or', [ERROR]}}`:                false,
		`{'not', {'or', [NO, ERROR, NO]}}`:        false,
		`{'not', {'and', [YES, ERROR]}}`:          false,
		`{'not', {'and', [ERROR, NO]}}`:           true,
		`{'or', [ERROR, YES]}`:                    true,
		`{'and', [ERROR, YES]}`:                   false,
		`{'not', {'or', [{'and', [ERROR]}]}}`:     false,
		`{'not', {in_group_nested, "cn=banned"}}`: false, // there is no group_lookup_base
	} {
		l := new(ldapServer).mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, {vhost_access_query, %s}`, port, operands.Replace(query)))
		u, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: "pw"})
		if err != nil {
			t.Fatal(err)
		}
		if err := u.Authorize(t.Context(), login.AccessRequest{VHost: "/"}); (err == nil) != want {
			t.Errorf("%s: %v, want allowed=%t", query, err, want)
		}
	}
}

func TestLDAPPartialResults(t *testing.T) {
	port := mockDirectory(t, func(_, _ string) bool { return false })
	for query, want := range map[string]bool{
		`{equals, {attribute, "cn=large", "member"}, "m0"}`:          true,
		`{equals, {attribute, "cn=large", "member"}, "m3"}`:          true,
		`{'not', {equals, {attribute, "cn=large", "member"}, "m3"}}`: false,
		`{'not', {equals, {attribute, "cn=large", "member"}, "m4"}}`: true,
		`{'not', {in_group_nested, "cn=banned,dc=forest"}}`:          false,
	} {
		l := new(ldapServer).mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, {group_lookup_base, "dc=forest"},
			{vhost_access_query, %s}`, port, query))
		u, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: "pw"})
		if err != nil {
			t.Fatal(err)
		}
		if err := u.Authorize(t.Context(), login.AccessRequest{VHost: "/"}); (err == nil) != want {
			t.Errorf("%s: %v, want allowed=%t", query, err, want)
		}
	}
}
