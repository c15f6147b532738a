package login

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	ber "github.com/go-asn1-ber/asn1-ber"
	"github.com/go-ldap/ldap/v3"
)

// serverFault is the way in which a simulated LDAP server fails.
type serverFault string

const (
	healthy       serverFault = ""
	refusing      serverFault = "refuses connections"
	droppingSYNs  serverFault = "drops SYNs"
	hanging       serverFault = "accepts connections and hangs"
	hangingSearch serverFault = "hangs in searches"
	hangingBind   serverFault = "hangs in binds"
	slowBind      serverFault = "takes 4.5 s for a bind"
	unavailable   serverFault = "responds with unavailable"
	slow          serverFault = "takes 4 s for a response"
)

// ldapNetwork simulates the LDAP servers a and b in virtual time. They accept the password pw, and
// find an entry for every search.
type ldapNetwork struct {
	t       *testing.T
	backend *ldapBackend
	log     strings.Builder
	served  sync.WaitGroup

	mu         sync.Mutex // guards the fields below
	faults     map[string]serverFault
	generation int      // a firewall has dropped the connections of earlier generations
	binds      []string // HOST NAME of each answered bind
}

func newLDAPNetwork(t *testing.T, o LDAP) *ldapNetwork {
	n := &ldapNetwork{t: t, faults: map[string]serverFault{}}
	inGroup, err := CompileQuery(Tuple{Atom("in_group"), "cn=admins"})
	if err != nil {
		t.Fatal(err)
	}
	o.Servers, o.Tags = []string{"a", "b"}, []TagFor{{"administrator", inGroup}}
	node := &Dependencies{TLS: noTLS, Now: time.Now, Logger: slog.New(slog.NewTextHandler(&n.log, nil))}
	if n.backend, err = newLDAP(o, node); err != nil {
		t.Fatal(err)
	}
	n.backend.pool.dialTCP = n.dial
	t.Cleanup(func() {
		n.backend.pool.close()
		n.served.Wait()
	})
	return n
}

func (n *ldapNetwork) set(host string, fault serverFault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults[host] = fault
}

func (n *ldapNetwork) state(host string) (serverFault, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.faults[host], n.generation
}

func (n *ldapNetwork) dial(ctx context.Context, _, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	fault, generation := n.state(host)
	switch fault {
	case refusing:
		return nil, syscall.ECONNREFUSED
	case droppingSYNs:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	client, server := net.Pipe()
	n.served.Go(func() { n.serve(server, host, generation) })
	return client, nil
}

func (n *ldapNetwork) serve(c net.Conn, host string, generation int) {
	defer c.Close()
	for {
		request, err := ber.ReadPacket(c)
		if err != nil {
			return
		}
		op, code := request.Children[1], ldap.LDAPResultSuccess
		switch fault, current := n.state(host); {
		case fault == refusing:
			return
		case current != generation, fault == droppingSYNs, fault == hanging,
			fault == hangingBind && op.Tag == ldap.ApplicationBindRequest,
			fault == hangingSearch && op.Tag == ldap.ApplicationSearchRequest:
			continue
		case fault == unavailable:
			code = ldap.LDAPResultUnavailable
		case fault == slow:
			time.Sleep(4 * time.Second)
		case fault == slowBind && op.Tag == ldap.ApplicationBindRequest:
			time.Sleep(4500 * time.Millisecond)
		}
		text := ber.NewString(ber.ClassUniversal, ber.TypePrimitive, ber.TagOctetString, "", "")
		reply := func(tag ber.Tag, fields ...*ber.Packet) {
			message, body := ber.NewSequence(""), ber.Encode(ber.ClassApplication, ber.TypeConstructed, tag, nil, "")
			for _, f := range fields {
				body.AppendChild(f)
			}
			message.AppendChild(request.Children[0]) // the message ID
			message.AppendChild(body)
			_, _ = c.Write(message.Bytes()) // the next read fails, too
		}
		done := ber.Tag(ldap.ApplicationSearchResultDone)
		if op.Tag == ldap.ApplicationBindRequest {
			n.mu.Lock()
			n.binds = append(n.binds, host+" "+op.Children[1].Data.String())
			n.mu.Unlock()
			if done = ldap.ApplicationBindResponse; op.Children[2].Data.String() != "pw" {
				code = ldap.LDAPResultInvalidCredentials
			}
		} else {
			reply(ldap.ApplicationSearchResultEntry, text, ber.NewSequence(""))
		}
		reply(done, ber.NewInteger(ber.ClassUniversal, ber.TypePrimitive, ber.TagEnumerated, code, ""), text, text)
	}
}

// mustLogin logs in, and returns the virtual time that this took and the server of the last bind.
func (n *ldapNetwork) mustLogin() (time.Duration, string) {
	n.t.Helper()
	start := time.Now()
	e, err := n.backend.Login(n.t.Context(), &Attempt{User: "ann", Password: "pw"})
	if err != nil || !slices.Equal(e.Tags, []string{"administrator"}) {
		n.t.Fatalf("login: %+v, %v", e, err)
	}
	took := time.Since(start)
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	return took, n.binds[len(n.binds)-1][:1]
}

// Only the first login waits for a failed server, and the server is used again once it has recovered.
func TestLDAPFailover(t *testing.T) {
	for _, fault := range []serverFault{refusing, droppingSYNs, hanging, hangingSearch, unavailable} {
		for _, pooled := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				n := newLDAPNetwork(t, LDAP{})
				if pooled {
					n.mustLogin()
				}
				n.set("a", fault)
				if took, host := n.mustLogin(); took > maxFailoverDelay+5*time.Second || host != "b" {
					t.Errorf("a %s: the first login took %v on %s", fault, took, host)
				}
				for range 3 {
					time.Sleep(ldapProbeInterval)
					if took, host := n.mustLogin(); took != 0 || host != "b" {
						t.Errorf("a %s: a later login took %v on %s", fault, took, host)
					}
				}
				n.set("a", healthy)
				time.Sleep(ldapProbeInterval)
				n.mustLogin() // starts the probe
				if took, host := n.mustLogin(); took != 0 || host != "a" {
					t.Errorf("a %s: after its recovery, a login took %v on %s", fault, took, host)
				}
				if log := n.log.String(); strings.Count(log, "LDAP server is down") != 1 ||
					strings.Count(log, "LDAP server is up again") != 1 {
					t.Errorf("a %s: log:\n%s", fault, log)
				}
			})
		}
	}
}

// A firewall that has dropped many idle connections delays one login, and causes no failover.
func TestLDAPConnectionsDroppedByFirewall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{})
		pool := n.backend.pool
		for range 10 {
			c, err := pool.dial(t.Context(), pool.servers[0])
			if err != nil {
				t.Fatal(err)
			}
			pool.put(c)
		}
		n.generation++
		for _, want := range []time.Duration{maxFailoverDelay, 0, 0} {
			if took, host := n.mustLogin(); took != want || host != "a" {
				t.Errorf("the login took %v on %s, want %v on a", took, host, want)
			}
		}
		if len(pool.idle) != 1 || n.log.Len() > 0 {
			t.Errorf("%d idle connections; log: %s", len(pool.idle), &n.log)
		}
	})
}

// A server that is slower than the failover delay still works if there is no better one.
func TestSlowLDAPServerIsNotAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{})
		n.set("a", slow)
		n.set("b", droppingSYNs)
		if took, _ := n.mustLogin(); took != 12*time.Second {
			t.Errorf("three requests took %v", took)
		}
	})
}

func TestAllLDAPServersDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{Timeout: time.Second})
		n.set("a", hanging)
		n.set("b", refusing)
		start := time.Now()
		_, err := n.backend.Login(t.Context(), &Attempt{User: "ann", Password: "pw"})
		if time.Since(start) != time.Second || errors.Is(err, ErrRefused) ||
			!errors.Is(err, errNoResponse) || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
		n.set("b", healthy)
		if _, host := n.mustLogin(); host != "b" { // without waiting for a probe
			t.Errorf("the login used %s", host)
		}
	})
}

// A wrong password reaches one server once, because directories lock accounts after a few.
func TestLDAPRefusalCausesNoFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{Log: true})
		_, err := n.backend.Login(t.Context(), &Attempt{User: "ann", Password: "s3cret"})
		if !errors.Is(err, ErrRefused) || !slices.Equal(n.binds, []string{"a ann"}) {
			t.Errorf("%v, binds %q", err, n.binds)
		}
		n.mustLogin()
		if log := n.log.String(); !strings.Contains(log, `msg="LDAP bind" server=a name=ann`) ||
			!strings.Contains(log, `msg="LDAP search" server=a base="cn=admins"`) || strings.Contains(log, "s3cret") {
			t.Errorf("log:\n%s", log)
		}
	})
}

// Slow servers get a wrong password only once, too.
func TestSlowLDAPServersGetWrongPasswordOnce(t *testing.T) {
	for _, fault := range []serverFault{slow, slowBind} {
		for _, pooled := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				n := newLDAPNetwork(t, LDAP{})
				if pooled {
					n.mustLogin()
				}
				before := len(n.binds)
				n.set("a", fault)
				n.set("b", fault)
				_, err := n.backend.Login(t.Context(), &Attempt{User: "ann", Password: "wrong"})
				n.backend.pool.close()
				n.served.Wait()
				if binds := n.binds[before:]; !errors.Is(err, ErrRefused) || len(binds) != 1 {
					t.Errorf("%s, pooled %v: %v, binds %q", fault, pooled, err, binds)
				}
			})
		}
	}
}

func TestLDAPFailoverFromHangingBind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{})
		n.mustLogin()
		n.set("a", hangingBind)
		for _, want := range []time.Duration{5 * time.Second, 0} {
			if took, host := n.mustLogin(); took != want || host != "b" {
				t.Errorf("the login took %v on %s, want %v on b", took, host, want)
			}
		}
	})
}

// unwritableConn is a connection whose reset only the writer has noticed.
type unwritableConn struct{ net.Conn }

func (unwritableConn) Write([]byte) (int, error) { return 0, syscall.EPIPE }

func TestLDAPFailoverAfterFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newLDAPNetwork(t, LDAP{})
		n.backend.pool.dialTCP = func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := n.dial(ctx, network, address)
			if strings.HasPrefix(address, "a:") {
				c = unwritableConn{c}
			}
			return c, err
		}
		if took, host := n.mustLogin(); took != 0 || host != "b" {
			t.Errorf("the login took %v on %s", took, host)
		}
	})
}

func TestLDAPBindNames(t *testing.T) {
	for _, c := range []struct{ pattern, user, want string }{
		{`${username}`, `CORP\ann`, `CORP\ann`},
		{`${username}`, `ann+mq@corp.example`, `ann+mq@corp.example`},
		{`${username}`, `uid=ann,dc=corp`, `uid=ann,dc=corp`},
		{`${username}@corp.example`, `ann+mq`, `ann+mq@corp.example`},
		{`CORP\${username}`, `#ann`, `CORP\#ann`},
		{`${ad_user}@${ad_domain}.example`, `corp\ann+mq`, `ann+mq@corp.example`},
		{`uid=${username},ou=people`, `CORP\ann`, `uid=CORP\\ann,ou=people`},
		{`uid=${username},ou=people`, `ann,ou=admins`, `uid=ann\,ou=admins,ou=people`},
		{`${username}@corp.example`, `ou=x,mail=ann`, `ou=x\,mail=ann@corp.example`},
		{`${username}@corp.example`, "ann\x00", ""},
	} {
		for _, o := range []LDAP{{UserBind: c.pattern}, {UserDN: c.pattern}} {
			synctest.Test(t, func(t *testing.T) {
				n := newLDAPNetwork(t, o)
				_, err := n.backend.Login(t.Context(), &Attempt{User: c.user, Password: "pw"})
				if c.want == "" && (!errors.Is(err, ErrRefused) || n.binds != nil) ||
					c.want != "" && (err != nil || n.binds[0] != "a "+c.want) {
					t.Errorf("%q in %s: binds %q, %v, want %s", c.user, c.pattern, n.binds, err, c.want)
				}
			})
		}
	}
}
