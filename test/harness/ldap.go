package harness

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// slapdConfig is for OpenLDAP's server. Each user may read all but ou=hidden, which is for cn=reader.
const slapdConfig = `include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
{tls}
database mdb
suffix "dc=example,dc=org"
rootdn "cn=admin,dc=example,dc=org"
directory {dir}
access to attrs=userPassword by anonymous auth by * none
access to dn.subtree="ou=hidden,dc=example,dc=org" by dn.exact="cn=reader,dc=example,dc=org" read by * auth
access to * by users read by anonymous {anonymous}
`

// Directory says what an LDAP server has.
type Directory struct {
	File              string // entries below dc=example,dc=org, in LDIF
	Anonymous         string // what clients without a login may do: auth or read
	CertFile, KeyFile string // for TLS; empty: there is none
}

// StartLDAP starts OpenLDAP's server on loopback and returns its port, and that for TLS. It fails the test if
// slapd is not installed. The server is killed when the test ends.
func StartLDAP(t testing.TB, d Directory) (port, securePort string) {
	t.Helper()
	const slapd = "/usr/sbin/slapd"
	if _, err := os.Stat(slapd); errors.Is(err, fs.ErrNotExist) {
		t.Fatal("slapd is missing: run test/setup.sh, or apt-get install slapd")
	}
	port, securePort = FreePort(t), FreePort(t)
	dir, secure, urls := t.TempDir(), "", "ldap://127.0.0.1:"+port
	if d.CertFile != "" {
		secure = fmt.Sprintf("TLSCertificateFile %s\nTLSCertificateKeyFile %s\nTLSVerifyClient never", d.CertFile, d.KeyFile)
		urls += " ldaps://127.0.0.1:" + securePort
	}
	file, text := filepath.Join(dir, "slapd.conf"), strings.NewReplacer("{dir}", dir, "{tls}", secure, "{anonymous}", d.Anonymous).Replace(slapdConfig)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), slapd, "-T", "add", "-f", file, "-l", d.File).CombinedOutput(); err != nil {
		t.Fatalf("fill the directory: %v\n%s", err, out)
	}
	log := newOutput()
	p, err := launch(exec.Command(slapd, "-d", "none", "-f", file, "-h", urls), log) // which stays in the foreground
	if err != nil {
		t.Fatalf("start slapd: %v", err)
	}
	t.Cleanup(func() {
		_ = p.signal(syscall.SIGKILL) // it may have ended
		if !p.wait(patience) {
			t.Errorf("slapd is still there %v after SIGKILL", patience)
		}
	})
	for deadline := time.Now().Add(patience); !accepts(port) || d.CertFile != "" && !accepts(securePort); time.Sleep(5 * time.Millisecond) { // it says that it starts, not when it listens
		select {
		case <-p.done:
			t.Fatalf("slapd ended instead of starting:\n%s", log.tail(logLines))
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("slapd did not start within %v:\n%s", patience, log.tail(logLines))
		}
	}
	return port, securePort
}

func accepts(port string) bool {
	conn, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
