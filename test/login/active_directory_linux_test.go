package login_test

import (
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/test/harness"
)

// What a user gets from the queries of domain.access.
const (
	refused  = "no login"
	noAccess = "no access"
	admitted = "access"
	admin    = "access as administrator"
)

// domain is a domain controller with testdata/ldap/domain.ldif.
type domain struct{ port int }

// domainLogin is a login with the password of an account.
type domainLogin struct{ typed, account, want string }

// TestActiveDirectory has subtests, because they share a controller that is slow to provision.
//
//tier:e2e
func TestActiveDirectory(t *testing.T) {
	d := domain{harness.StartDomainController(t, harness.Domain{File: "testdata/ldap/domain.ldif",
		Unchecked: "dn: CN=John Smith,CN=Users,DC=corp,DC=example\nchangetype: modify\nreplace: userPrincipalName\n" +
			"userPrincipalName: jsmith@corp.example\n"})}
	t.Run("the guide", d.testGuide)
	t.Run("namesakes", d.testNamesakes)
	t.Run("other queries", d.testQueries)
}

const domainBase = "auth_ldap.dn_lookup_base = dc=corp,dc=example\n"

func domainSettings(bind, dn, attribute string) string {
	return fmt.Sprintf("auth_ldap.user_bind_pattern = %s\nauth_ldap.user_dn_pattern = %s\n"+
		"auth_ldap.dn_lookup_attribute = %s\n"+domainBase, bind, dn, attribute)
}

const notBlocked = `{'not', {in_group, "CN=blocked,CN=Users,DC=corp,DC=example"}}`

// check logs in with settings and a query for virtual hosts, and returns the node's log.
func (d domain) check(t *testing.T, settings, query string, logins ...domainLogin) string {
	t.Helper()
	o := mustParseConfig(t, "rabbitmq.conf", fmt.Sprintf("auth_backends.1 = ldap\nauth_ldap.servers.1 = 127.0.0.1\n"+
		"auth_ldap.port = %d\n%s\nauth_ldap.queries.vhost_access = '''\n%s\n'''\nauth_ldap.queries.tags = '''\n%s\n'''\n",
		d.port, settings, query, `[{administrator, {in_group, "CN=admins,CN=Users,DC=corp,DC=example"}}]`))
	var log strings.Builder
	chain, err := login.New(o, login.Dependencies{TLS: loadTLSConfig, Now: time.Now,
		Logger: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range logins {
		got := refused
		u, err := chain.Login(t.Context(), login.Attempt{User: l.typed, Password: "Pass-1-" + l.account})
		if err == nil {
			got, err = noAccess, u.Authorize(t.Context(), login.AccessRequest{VHost: "/"})
			if err == nil {
				got = admitted
			}
			if slices.Contains(u.Tags, "administrator") {
				got += " as administrator"
			}
		}
		if got != l.want {
			t.Errorf("%s%s\n%s with the password of %s: %s (%v), want %s", settings, query, l.typed, l.account, got, err, l.want)
		}
	}
	chain.Close()
	return log.String()
}

func (d domain) testGuide(t *testing.T) {
	logins := map[string][]domainLogin{
		`CORP\ann`: {{`CORP\ann`, "ann", admin}, {`corp\ANN`, "ann", admin}, {`CORP\bob`, "bob", admitted},
			{`CORP\eve`, "eve", noAccess}, {`CORP\ann`, "bob", refused}, {`OTHER\eve`, "eve", noAccess},
			{"eve@corp.example", "eve", refused}, {"Eve Stone", "eve", refused}},
		"ann@corp.example": {{"ann@corp.example", "ann", admin}, {"bob@corp.example", "bob", admitted},
			{"ann@corp.example", "bob", refused}, {"eve.stone@corp.example", "eve", noAccess},
			{"eve@corp.example", "eve", noAccess}, {`CORP\eve`, "eve", noAccess},
			{"CN=Eve Stone,CN=Users,DC=corp,DC=example", "eve", noAccess}, {"jsmith@corp.example", "jsmith2", admitted}},
		"ann": {{"ann", "ann", admin}, {"bob", "bob", admitted}, {"eve", "eve", noAccess}, {"eve.stone", "eve", refused},
			{"ann", "bob", refused}, {"cy", "cy", admin}, {"jsmith", "jsmith", admin}, {"jsmith", "jsmith2", refused},
			{"jsmith2", "jsmith2", admitted}},
	}
	guide, err := os.ReadFile("../../docs/operate/authentication.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(guide), "### Active Directory")
	section, _, _ = strings.Cut(section, "\n#")
	rows := regexp.MustCompile("(?m)^"+strings.Repeat("\\| `(.*?)` ", 4)+"\\|$").FindAllStringSubmatch(section, -1)
	if len(rows) != len(logins) {
		t.Fatalf("the guide has %d setups, and the test %d", len(rows), len(logins))
	}
	for _, row := range rows {
		if logins[row[1]] == nil {
			t.Errorf("no test for users who type %s", row[1])
		}
		d.check(t, domainSettings(row[2], row[3], row[4]), notBlocked, logins[row[1]]...)
	}
}

// John's userPrincipalName is jsmith@corp.example, and Jane, an administrator, has the sAMAccountName jsmith.
func (d domain) testNamesakes(t *testing.T) {
	bySuffix := domainSettings("${username}@corp.example", "${username}", "sAMAccountName")
	const account = "auth_ldap.dn_lookup_bind.user_dn = lookup@corp.example\nauth_ldap.dn_lookup_bind.password = Pass-1-lookup\n"
	for _, settings := range []string{bySuffix, bySuffix + account} {
		d.check(t, settings, notBlocked, domainLogin{"ann", "ann", admin}, domainLogin{"jsmith", "jsmith2", refused})
	}
	d.check(t, "auth_ldap.user_bind_pattern = ${username}@corp.example\n"+
		"auth_ldap.user_dn_pattern = CN=Jane Smith,CN=Users,DC=corp,DC=example\n", notBlocked,
		domainLogin{"jane.smith", "jsmith", admin}, domainLogin{"jsmith", "jsmith2", noAccess})

	byPrincipal := domainSettings("${username}", "${username}", "userPrincipalName")
	log := d.check(t, byPrincipal, "{constant, true}", domainLogin{"cy@corp.example", "cy", admitted})
	if !strings.Contains(log, "the DN of an LDAP user is unknown") {
		t.Errorf("cy loses his groups, and the log has only %q", log)
	}
	// Without a lookup, the name is no DN, and so is in no group.
	d.check(t, "auth_ldap.user_dn_pattern = ${username}@corp.example\n", notBlocked, domainLogin{"eve", "eve", noAccess})
}

func (d domain) testQueries(t *testing.T) {
	for _, query := range []string{
		`{in_group_nested, "CN=outsiders,CN=Users,DC=corp,DC=example"}`, // from the root, which has referrals
		`{in_group, "CN=outsiders,CN=Users,DC=corp,DC=example", "member:1.2.840.113556.1.4.1941:"}`,
		`{match, {attribute, "${user_dn}", "memberof"}, "^CN=(?=blocked,)"}`,
	} {
		settings := domainSettings(`CORP\${username}`, "${username}", "sAMAccountName")
		d.check(t, settings, query, domainLogin{"eve", "eve", admitted}, domainLogin{"bob", "bob", noAccess})
		d.check(t, settings, "{'not', "+query+"}", domainLogin{"eve", "eve", noAccess}, domainLogin{"bob", "bob", admitted})
	}
}
