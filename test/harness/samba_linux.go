package harness

import (
	"context"
	"encoding/base64"
	byteorder "encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf16"

	"golang.org/x/sys/unix"
)

// Domain describes the contents of the Active Directory domain CORP, or corp.example.
type Domain struct {
	// File is an LDIF file with changes below DC=corp,DC=example. The line "password: TEXT" sets a password.
	File string
	// Unchecked is an LDIF text with changes that Windows allows and Samba refuses.
	Unchecked string
}

// sambaOptions leave only the LDAP service, which accepts passwords without TLS, and keep all files in {dir}.
var sambaOptions = []string{
	"interfaces=lo", "bind interfaces only=yes", "server services=ldap", "ldap server require strong auth=no",
	"tls enabled=no", "vfs objects=dfs_samba4 acl_xattr xattr_tdb", "pid directory={dir}", "ncalrpc dir={dir}/rpc",
	"log file={dir}/log",
}

// provisionTimeout allows for a busy machine. Provisioning takes about 10 s of CPU time.
const provisionTimeout = 5 * time.Minute

// StartDomainController provisions a domain, starts Samba as its controller, and returns an LDAP port on loopback.
// Samba's ports are fixed, so it runs in a network namespace, which needs root. It is killed when the test ends.
func StartDomainController(t testing.TB, d Domain) (port int) {
	t.Helper()
	const samba = "/usr/sbin/samba"
	if _, err := os.Stat(samba); err != nil {
		t.Fatal("Samba is missing: run test/setup.sh")
	}
	dir, err := os.MkdirTemp("", "samba") // t.TempDir can be too long for the paths of its sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	options := []string{"--configfile=" + filepath.Join(dir, "etc", "smb.conf")}
	for _, o := range sambaOptions {
		options = append(options, "--option="+strings.ReplaceAll(o, "{dir}", dir))
	}
	provisionDomain(t, d, dir, options)

	log := newOutput()
	p, err := launch(isolated(append([]string{samba, "--interactive", "--model=single"}, options...)...), log)
	if err != nil {
		t.Fatalf("start Samba: %v", err)
	}
	t.Cleanup(func() {
		_ = p.Signal(syscall.SIGKILL) // fails if Samba has already exited
		if !Wait(p, processTimeout) {
			t.Errorf("Samba is still running %v after SIGKILL", processTimeout)
		}
	})
	for deadline := time.Now().Add(processTimeout); time.Now().Before(deadline) && !Wait(p, 20*time.Millisecond); {
		if text, _ := log.after(0); !strings.Contains(text, isolatedMark) {
			continue // the process may still be in this machine's network
		}
		if c, err := dialLDAPOf(p.PID()); err == nil {
			_ = c.Close()
			return forwardLDAP(t, p.PID())
		}
	}
	t.Fatalf("Samba did not start:\n%s", log.tail(logLines))
	return 0
}

const isolatedMark = "in a new network namespace"

// isolated returns a command that runs in a network namespace of its own.
func isolated(words ...string) *exec.Cmd {
	script := `ip link set lo up; echo ` + isolatedMark + `; exec "$@"`
	return exec.Command("unshare", append([]string{"--net", "sh", "-ec", script, "sh"}, words...)...)
}

func provisionDomain(t testing.TB, d Domain, dir string, options []string) {
	t.Helper()
	run := func(input string, words ...string) {
		t.Helper()
		cmd, log := isolated(words...), newOutput()
		cmd.Stdin = strings.NewReader(input)
		p, err := launch(cmd, log)
		if err != nil {
			t.Fatal(err)
		}
		if !Wait(p, provisionTimeout) {
			_ = p.Signal(syscall.SIGKILL) // fails if the program has just exited
			<-p.Done()
		}
		if p.ExitCode() != 0 {
			t.Fatalf("%s failed; it needs root, and the packages of test/setup.sh:\n%s", words[0], log.tail(logLines))
		}
	}
	changes, err := os.ReadFile(d.File)
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, "etc"), 0o700)
	}
	if err == nil { // keeps the machine's own configuration out
		err = os.WriteFile(filepath.Join(dir, "etc", "smb.conf"), nil, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	run("", append([]string{"samba-tool", "domain", "provision", "--targetdir=" + dir, "--realm=CORP.EXAMPLE",
		"--domain=CORP", "--host-name=dc", "--host-ip=127.0.0.1", "--server-role=dc", "--dns-backend=NONE"}, options...)...)
	database := filepath.Join(dir, "private", "sam.ldb")
	run(encodePasswords(string(changes)), "ldbmodify", options[0], "-H", database)
	run(d.Unchecked, "ldbmodify", options[0], "-H", database+".d/DC=CORP,DC=EXAMPLE.ldb")
}

// encodePasswords converts each password line into Active Directory's form: in quotes, in UTF-16.
func encodePasswords(ldif string) string {
	return regexp.MustCompile(`(?m)^password: .*$`).ReplaceAllStringFunc(ldif, func(line string) string {
		var value []byte
		for _, unit := range utf16.Encode([]rune(`"` + strings.TrimPrefix(line, "password: ") + `"`)) {
			value = byteorder.LittleEndian.AppendUint16(value, unit)
		}
		return "unicodePwd:: " + base64.StdEncoding.EncodeToString(value)
	})
}

// dialLDAPOf connects to the LDAP port in the network namespace of a process.
func dialLDAPOf(pid int) (c net.Conn, err error) {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	var entering sync.WaitGroup
	entering.Go(func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine runs in the namespace
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			c, err = net.Dial("tcp", "127.0.0.1:389")
		}
	})
	entering.Wait()
	return c, err
}

// forwardLDAP returns a port that leads to dialLDAPOf until the test ends.
func forwardLDAP(t testing.TB, pid int) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	running.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			server, err := dialLDAPOf(pid)
			if err != nil {
				t.Errorf("connect to Samba: %v", err)
				_ = client.Close()
				continue
			}
			context.AfterFunc(t.Context(), func() { _ = client.Close() })
			running.Go(func() { _, _ = io.Copy(server, client); _ = server.Close() })
			running.Go(func() { _, _ = io.Copy(client, server); _ = client.Close() })
		}
	})
	return l.Addr().(*net.TCPAddr).Port
}
