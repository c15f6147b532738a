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

	"github.com/leveretmq/leveret/internal/testkit"
)

// slapdConfig is the configuration template for OpenLDAP's server. Every user may read everything
// except ou=hidden, which only cn=reader may read.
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

// Directory describes the contents and settings of an LDAP server.
type Directory struct {
	File              string // LDIF file with the entries below dc=example,dc=org
	Anonymous         string // access level of anonymous clients: "auth" or "read"
	CertFile, KeyFile string // enable TLS if set
}

// StartLDAP starts OpenLDAP's server on loopback, and returns its plain port and its TLS port. It
// fails the test if slapd is not installed. The server is killed when the test ends.
func StartLDAP(t testing.TB, d Directory) (port, securePort string) {
	t.Helper()
	const slapd = "/usr/sbin/slapd"
	if _, err := os.Stat(slapd); errors.Is(err, fs.ErrNotExist) {
		t.Fatal("slapd is missing: run test/setup.sh, or apt-get install slapd")
	}
	port, securePort = testkit.ReservePort(t), testkit.ReservePort(t)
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
		t.Fatalf("load the LDIF file: %v\n%s", err, out)
	}
	log := newOutput()
	// -d keeps slapd in the foreground
	p, err := launch(exec.Command(slapd, "-d", "none", "-f", file, "-h", urls), log)
	if err != nil {
		t.Fatalf("start slapd: %v", err)
	}
	t.Cleanup(func() {
		_ = p.Signal(syscall.SIGKILL) // fails if slapd has already exited
		if !Wait(p, processTimeout) {
			t.Errorf("slapd is still running %v after SIGKILL", processTimeout)
		}
	})
	// slapd logs that it is starting before it listens, so poll its ports.
	deadline := time.Now().Add(processTimeout)
	for ; !isListening(port) || d.CertFile != "" && !isListening(securePort); time.Sleep(5 * time.Millisecond) {
		select {
		case <-p.done:
			t.Fatalf("slapd exited during startup:\n%s", log.tail(logLines))
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("slapd did not start within %v:\n%s", processTimeout, log.tail(logLines))
		}
	}
	return port, securePort
}

func isListening(port string) bool {
	conn, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
