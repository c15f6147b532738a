package login_test

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/broker/login"
)

// The first server accepts connections and never responds, and the second is OpenLDAP. The test
// needs Linux for its second loopback address.
//
//tier:e2e
func TestLDAPFailoverToOpenLDAP(t *testing.T) {
	s := startLDAP(t, "auth")
	for transport, port := range map[string]int{
		"{use_ssl, false}": s.port, "{use_starttls, true}": s.port, "{use_ssl, true}": s.securePort,
	} {
		hanging, err := net.Listen("tcp", fmt.Sprint("127.0.0.2:", port))
		if err != nil {
			t.Fatal(err)
		}
		l := s.mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.2", "127.0.0.1"]}, {port, %d}, %s, %s,
			{ssl_options, [{cacertfile, %q}]}, {tag_queries, [{management, {exists, "${user_dn}"}}]}`,
			port, defaultDNPattern, transport, s.ca.File))
		for range 3 {
			u, err := l.Login(t.Context(), login.Attempt{User: "ann", Password: "ann-pw"})
			if err != nil || !slices.Equal(u.Tags, []string{"management"}) {
				t.Errorf("%s: %+v, %v", transport, u, err)
			}
		}
		_ = hanging.Close()
	}
}

// Names that are inserted as typed still cannot change the filter of the DN lookup.
//
//tier:e2e
func TestActiveDirectoryNamesInLookup(t *testing.T) {
	s := startLDAP(t, "auth")
	l := s.mustChain(t, fmt.Sprintf(`{servers, ["127.0.0.1"]}, {port, %d}, {user_dn_pattern, "${ad_user}@${ad_domain}.org"},
		{dn_lookup_attribute, "mail"}, {dn_lookup_base, "dc=example,dc=org"},
		{dn_lookup_bind, {"cn=reader,dc=example,dc=org", "reader-pw"}}`, s.port))
	for user, allowed := range map[string]bool{
		`example\ann`: true, `example\a*`: false, `*\ann`: false, `example\ann)(uid=ann`: false, `other\ann`: false,
	} {
		if _, err := l.Login(t.Context(), login.Attempt{User: user, Password: "ann-pw"}); (err == nil) != allowed {
			t.Errorf("%s: %v", user, err)
		}
	}
}
