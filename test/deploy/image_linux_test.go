package deploy

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/server/servertest"
	"github.com/leveretmq/leveret/test/harness"
)

// imageUID is the numeric ID of the image's user, rabbitmq.
const imageUID = 999

// buildImageTree builds the root file system that the Dockerfile copies into the image, and returns
// its path.
func buildImageTree(t *testing.T) string {
	t.Helper()
	tree := filepath.Join(t.TempDir(), "rootfs")
	if out, err := exec.Command("../../deploy/rootfs.sh", harness.Command(t).Path, "/bin/busybox", tree).CombinedOutput(); err != nil {
		t.Fatalf("rootfs.sh: %v\n%s", err, out)
	}
	return tree
}

// chownImageTree runs the Dockerfile's chown command on tree.
func chownImageTree(t *testing.T, tree string) {
	t.Helper()
	chown := regexp.MustCompile(`(?m)^RUN (chown .*)$`).FindStringSubmatch(readFile(t, "../../Dockerfile"))
	runCommand(t, strings.Fields(strings.ReplaceAll(chown[1], "/rootfs", tree))...)
}

// containerCommand returns the image's command, chrooted into tree and running as the image's user.
// It uses a user namespace where that is allowed, and otherwise requires root. If ownNetwork is
// set, the command gets its own network namespace and can use the default ports.
func containerCommand(t *testing.T, tree string, ownNetwork bool, environ ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command("/usr/local/bin/" + dockerfileWord(t, "CMD"))
	cmd.Dir = "/"
	cmd.Env = append([]string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/var/lib/rabbitmq"}, environ...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: tree,
		Credential: &syscall.Credential{Uid: imageUID, Gid: imageUID, NoSetGroups: true}}
	cmd.SysProcAttr.Cloneflags = syscall.CLONE_NEWUSER
	if ownNetwork {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWNET
	}
	if canUseUserNamespaces() {
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: imageUID, HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: imageUID, HostID: os.Getgid(), Size: 1}}
		return cmd
	}
	if os.Getuid() != 0 {
		t.Fatal("cannot chroot into the image tree: this test requires user namespaces or root")
	}
	cmd.SysProcAttr.Cloneflags &^= syscall.CLONE_NEWUSER
	err := filepath.WalkDir(tree, func(path string, _ fs.DirEntry, err error) error {
		return errors.Join(err, os.Lchown(path, imageUID, imageUID))
	})
	if err != nil {
		t.Fatal(err)
	}
	return cmd
}

// canUseUserNamespaces reports whether this process may create user namespaces.
func canUseUserNamespaces() bool {
	cmd := exec.Command("/bin/true")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: imageUID, HostID: os.Getuid(), Size: 1}}}
	return cmd.Run() == nil
}

// dockerfileValues returns the values of an instruction in the Dockerfile's last stage.
func dockerfileValues(t *testing.T, instruction string) (values []string) {
	t.Helper()
	text, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	last := string(text)[strings.LastIndex(string(text), "\nFROM "):]
	for _, m := range regexp.MustCompile(`(?m)^`+instruction+`\s+(.*)$`).FindAllStringSubmatch(last, -1) {
		values = append(values, m[1])
	}
	return values
}

// dockerfileWord returns the Dockerfile's CMD or ENTRYPOINT.
func dockerfileWord(t *testing.T, instruction string) string {
	t.Helper()
	m := regexp.MustCompile(`^\["([a-z.-]+)"\]$`).FindStringSubmatch(strings.Join(dockerfileValues(t, instruction), ""))
	if m == nil {
		t.Fatal("the Dockerfile has no single-word " + instruction)
	}
	return m[1]
}

// TestDockerfile checks that the image holds only the prepared tree (a shell and the binary), and
// has RabbitMQ's ports and volume.
func TestDockerfile(t *testing.T) {
	for instruction, want := range map[string]string{
		"FROM":   "scratch",
		"COPY":   "--from=build /rootfs /",
		"USER":   "",
		"VOLUME": "/var/lib/rabbitmq",
		"EXPOSE": "1883 5551 5552 5671 5672 8883 9092 9093 15671 15672 15673 15674 15675 " +
			"15676 15691 15692 25672 61613 61614",
		"CMD":        `["rabbitmq-server"]`,
		"ENV":        "PATH=/usr/local/bin:/bin HOME=/var/lib/rabbitmq RABBITMQ_HOME=/opt/rabbitmq",
		"STOPSIGNAL": "SIGTERM",
	} {
		if got := strings.Join(dockerfileValues(t, instruction), "; "); got != want {
			t.Errorf("%s is %q, want %q", instruction, got, want)
		}
	}
}

// TestCompose checks that the Compose file maps only the ports and the volume that the image
// exposes.
func TestCompose(t *testing.T) {
	text, err := os.ReadFile("../../compose.yaml")
	if err != nil {
		t.Fatal(err)
	}
	exposed := strings.Fields(strings.Join(dockerfileValues(t, "EXPOSE"), " "))
	for _, m := range regexp.MustCompile(`- "127.0.0.1:(\d+):(\d+)"`).FindAllStringSubmatch(string(text), -1) {
		if m[1] != m[2] || !strings.Contains(" "+strings.Join(exposed, " ")+" ", " "+m[2]+" ") {
			t.Errorf("port %s is mapped to %s; the image exposes %q", m[1], m[2], exposed)
		}
	}
	for _, want := range []string{"build: .", `"127.0.0.1:5672:5672"`, ":" + strings.Join(dockerfileValues(t, "VOLUME"), ""), "RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_PASS", "stop_grace_period: 30s"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%q is missing", want)
		}
	}
}

// TestImage starts a node whose user, password and virtual host come from the environment. The
// guest user must not exist, and a durable queue must outlive the container.
func TestImage(t *testing.T) {
	tree := buildImageTree(t)
	// the default ports may be in use
	writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = 0\nprometheus.tcp.port = 0\n")
	port := testkit.ReservePort(t)
	environ := []string{"RABBITMQ_NODE_PORT=" + port, "RABBITMQ_DEFAULT_USER=alice", "RABBITMQ_DEFAULT_PASS=s3cret", "RABBITMQ_DEFAULT_VHOST=shop"}
	p := startProcess(t, containerCommand(t, tree, false, environ...))
	p.await("config file(s) : /etc/rabbitmq/conf.d/10-defaults.conf")
	p.await("Server startup complete; 0 plugins started.")
	url := "amqp://alice:s3cret@127.0.0.1:" + port + "/shop"
	declareQueue(t, url, false)
	var refused *amqp.Error
	if _, err := amqp.Dial("amqp://guest:guest@127.0.0.1:" + port + "/"); !errors.As(err, &refused) || refused.Code != amqp.AccessRefused {
		t.Errorf("guest: %v, want 403", err)
	}
	p.stop()
	if strings.Contains(strings.Join(p.seen, "\n"), "s3cret") {
		t.Error("the password is in the log")
	}
	// the user and virtual host from the first boot persist
	p = startProcess(t, containerCommand(t, tree, false, environ[0]))
	p.await("Server startup complete")
	declareQueue(t, url, true)
	p.stop()
}

// TestImageAdmitsGuestFromPrivateAddresses names the client's address in a header, as a reverse proxy does.
func TestImageAdmitsGuestFromPrivateAddresses(t *testing.T) {
	tree, api := buildImageTree(t), testkit.ReservePort(t)
	writeFile(t, tree, "/etc/rabbitmq/conf.d/20-here.conf", "management.tcp.port = "+api+"\nprometheus.tcp.port = 0\n")
	p := startProcess(t, containerCommand(t, tree, false, "RABBITMQ_NODE_PORT="+testkit.ReservePort(t)))
	p.await("Server startup complete")
	for from, want := range map[string]int{"172.17.0.1": http.StatusOK, "192.0.2.7": http.StatusUnauthorized} {
		apitest.Guest("127.0.0.1:"+api).With("X-Forwarded-For", from).Expect(t, want, "GET", "whoami", "")
	}
	p.stop()
}

func declareQueue(t *testing.T, url string, passive bool) {
	t.Helper()
	ch := client.Open(t, url)
	defer ch.Close()
	if passive {
		ch.Passive("kept")
	} else {
		ch.Declare("kept", true, nil)
	}
}

// TestTestcontainers uses the TLS configuration that testcontainers-go writes, on the default
// ports, and checks the log lines that the Testcontainers libraries wait for.
func TestTestcontainers(t *testing.T) {
	tree := buildImageTree(t)
	a := servertest.NewAuthority(t, "ca")
	cert, key := a.Issue("server", x509.Certificate{})
	for name, file := range map[string]string{"rabbitmq-ca.pem": a.File, "rabbitmq-cert.pem": cert, "rabbitmq-key.pem": key} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, tree, "/etc/rabbitmq/"+name, string(text))
	}
	writeFile(t, tree, "/etc/rabbitmq/rabbitmq-testcontainers.conf", `
default_user = admin
default_pass = s3cret
listeners.tcp = none
listeners.ssl.default = 5671
ssl_options.cacertfile = /etc/rabbitmq/rabbitmq-ca.pem
ssl_options.certfile = /etc/rabbitmq/rabbitmq-cert.pem
ssl_options.keyfile = /etc/rabbitmq/rabbitmq-key.pem
ssl_options.depth = 1
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
`)
	for _, file := range []string{"/etc/rabbitmq/rabbitmq-testcontainers.conf", "/etc/rabbitmq/rabbitmq-testcontainers"} {
		p := startProcess(t, containerCommand(t, tree, true, "RABBITMQ_CONFIG_FILE="+file))
		p.await("started TLS (SSL) listener on [::]:5671")
		if line := p.await("Server startup complete"); !regexp.MustCompile(`.*Server startup complete.*`).MatchString(line) {
			t.Errorf("the last line is %q", line)
		}
		p.stop()
		if all := strings.Join(p.seen, "\n"); strings.Contains(all, "started TCP listener") {
			t.Errorf("a TCP listener started despite listeners.tcp = none:\n%s", all)
		}
	}
}

// TestBadConfiguration checks that the node reports an invalid configuration and does not start.
func TestBadConfiguration(t *testing.T) {
	tree := buildImageTree(t)
	writeFile(t, tree, "/etc/rabbitmq/rabbitmq.conf", "heartbeta = 5\n")
	cmd := containerCommand(t, tree, true)
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.Contains(string(out), "/etc/rabbitmq/rabbitmq.conf:1: unknown key heartbeta; did you mean heartbeat?") {
		t.Errorf("%v:\n%s", err, out)
	}
}

func writeFile(t *testing.T, tree, name, text string) {
	t.Helper()
	path := filepath.Join(tree, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
