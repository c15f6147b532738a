//go:build unix

package program

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/server/servertest"
)

// doctor runs `leveret doctor` for the node, with file as the configuration.
func (r *testNode) doctor(file string) (output string, err error) {
	var out strings.Builder
	root := new(Process).rootCommand()
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs([]string{"doctor", "--data-dir", filepath.Join(filepath.Dir(r.file), "data"), "--config", file})
	err = root.Execute()
	return out.String(), err
}

// TestIgnoredProtection checks that a node starts without a protection that it cannot give, logs an
// error, and fails the doctor whether it is running or not.
func TestIgnoredProtection(t *testing.T) {
	r := startNode(t, ephemeralPorts+"trust_store.directory = /certs\nhipe_compile = true")
	problem := r.file + ":4: trust_store.directory is ignored: Leveret has no trust store"
	r.await("[error] <0.1.0> " + problem)
	r.await("Server startup complete")
	check := func(when, file string) {
		out, err := r.doctor(file)
		if err == nil || strings.Count(out, "configuration_error: ") != 1 || !strings.Contains(out, problem) ||
			!strings.Contains(out, "ssl_options.cacertfile") || strings.Contains(out, "hipe_compile") {
			t.Errorf("%s: %v\n%s", when, err, out)
		}
	}
	check("running", r.file)
	check("reported only by the node", "/dev/null")
	r.stop()
	if err := <-r.err; err != nil {
		t.Fatal(err)
	}
	check("offline", r.file)
}

// TestUnusableRevocationList checks that the log and the doctor follow the directory of a running node.
func TestUnusableRevocationList(t *testing.T) {
	ca, dir := servertest.NewAuthority(t, "root"), t.TempDir()
	cert, key := ca.Issue("server", x509.Certificate{})
	list := filepath.Join(dir, "ca.crl")
	if err := os.WriteFile(list, []byte("<html>"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := startNode(t, ephemeralPorts+strings.Join([]string{"listeners.ssl.1 = 127.0.0.1:0", "certfile = " + cert,
		"keyfile = " + key, "cacertfile = " + ca.File, "verify = verify_peer", "crl_check = best_effort",
		"crl_sources.1.path = " + dir}, "\nssl_options."))
	problem := "revocation list " + list + " cannot be read"
	r.await(problem)
	r.await("Server startup complete")
	for _, file := range []string{r.file, "/dev/null"} {
		if out, err := r.doctor(file); err == nil || strings.Count(out, problem) != 1 {
			t.Errorf("%s: %v\n%s", file, err, out)
		}
	}
	ca.Revoke(list, time.Now().Add(-time.Minute))
	if out, _ := r.doctor(r.file); strings.Contains(out, "revocation list") {
		t.Errorf("after the repair:\n%s", out)
	}
}
