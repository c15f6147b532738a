package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/leveretmq/leveret/internal/testkit/client"
	"github.com/leveretmq/leveret/test/harness"
)

// engine stands in for a container engine. It runs the image's file tree in chroots, each with its own
// writable layer, host name and address, on a private network with a DNS server.
type engine struct {
	t     *testing.T
	image string // the image's file tree
	count int    // number of containers and volumes so far

	mu    sync.Mutex         // guards names
	names map[string][4]byte // the DNS records
}

// gateway is the address of the test process, its DNS server and HAProxy on the private network.
const gateway = "10.99.0.1"

// withEngine runs the test again in new network, mount and PID namespaces, and calls body there. The
// kernel removes all containers and mounts when that process exits.
func withEngine(t *testing.T, body func(*engine)) {
	t.Helper()
	if os.Getenv("LEVERET_TEST_NAMESPACES") != "" {
		body(newEngine(t))
		return
	}
	if os.Getuid() != 0 {
		t.Fatal("this test needs root")
	}
	t.Parallel()
	cmd := exec.Command("unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child",
		"sh", "-c", `"$@"; exit $?`, "init", // as PID 1, the shell reaps detached processes
		os.Args[0], "-test.v", "-test.timeout=8m", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "LEVERET_TEST_NAMESPACES=1", "LEVERET_BIN="+harness.Command(t).Path,
		"PATH="+os.Getenv("PATH")+":/usr/sbin")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("%v\n%s", err, out)
	}
}

func newEngine(t *testing.T) *engine {
	e := &engine{t: t, image: "/run/image", names: map[string][4]byte{}}
	runCommand(t, "sh", "-ec", `mount -t tmpfs -o size=8g tmpfs /run
		ip link set lo up; ip link add name br0 address 02:00:00:00:01:01 type bridge # see testcluster.isolateNetwork
		ip address add $0/24 dev br0; ip link set br0 up
		printf 'nameserver %s\nsearch svc.cluster.local\noptions ndots:5\n' $0 >/run/resolv.conf
		mount --bind /run/resolv.conf /etc/resolv.conf`, gateway)
	runCommand(t, "../../deploy/rootfs.sh", harness.Command(t).Path, "/bin/busybox", e.image)
	chownImageTree(t, e.image)
	socket, err := net.ListenPacket("udp", gateway+":53")
	if err != nil {
		t.Fatal(err)
	}
	var server sync.WaitGroup
	server.Go(func() { e.serveDNS(socket) })
	t.Cleanup(func() {
		socket.Close()
		server.Wait()
	})
	return e
}

// serveDNS answers queries for the containers' names until the socket is closed.
func (e *engine) serveDNS(socket net.PacketConn) {
	for packet := make([]byte, 1500); ; {
		n, from, err := socket.ReadFrom(packet)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(packet[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		question := m.Questions[0]
		e.mu.Lock()
		address, known := e.names[strings.TrimSuffix(question.Name.String(), ".")]
		e.mu.Unlock()
		m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
		if !known {
			m.RCode = dnsmessage.RCodeNameError
		} else if question.Type == dnsmessage.TypeA {
			m.Answers = []dnsmessage.Resource{{Body: &dnsmessage.AResource{A: address},
				Header: dnsmessage.ResourceHeader{Name: question.Name, Class: question.Class}}}
		}
		if reply, err := m.Pack(); err == nil {
			_, _ = socket.WriteTo(reply, from) // the client repeats a lost query
		}
	}
}

// volume returns a new directory that belongs to root, as one that an engine creates for a bind mount.
func (e *engine) volume() string {
	e.count++
	dir := fmt.Sprintf("/run/volume%d", e.count)
	runCommand(e.t, "install", "-d", "-m", "755", dir)
	return dir
}

// containerSpec describes a container. Empty fields take the image's values.
type containerSpec struct {
	hostname string
	dnsNames []string
	user     string // USER:GROUP
	environ  []string
	mounts   map[string]string // files and directories by their path in the container
	readOnly bool              // the root file system is read-only
}

type container struct {
	containerSpec
	e                 *engine
	id, root, address string
	main              *exec.Cmd
}

// create sets up a container with a new address, but does not start it.
func (e *engine) create(spec containerSpec) *container {
	e.count++
	c := &container{containerSpec: spec, e: e, id: fmt.Sprintf("c%d", e.count),
		address: fmt.Sprintf("10.99.0.%d", e.count+1)}
	c.root, c.hostname = "/run/"+c.id+"/root", cmp.Or(c.hostname, c.id)
	runCommand(e.t, "sh", "-ec", `mkdir /run/$0; cd /run/$0; mkdir upper work root
		mount -t overlay -o lowerdir=$1,upperdir=upper,workdir=work overlay root
		cp /run/resolv.conf root/etc; printf '127.0.0.1 localhost\n%s %s\n' $2 $3 >root/etc/hosts
		mkdir root/proc root/dev; mount --bind /proc root/proc; mount --rbind /dev root/dev
		ip netns add $0; ip link add name $0 type veth peer name eth0 netns $0; ip link set $0 master br0 up
		ip -n $0 address add $2/24 dev eth0; ip -n $0 link set eth0 up; ip -n $0 link set lo up`,
		c.id, e.image, c.address, c.hostname)
	for _, target := range slices.Sorted(maps.Keys(spec.mounts)) { // parents first
		runCommand(e.t, "sh", "-ec", `if [ -d "$0" ]; then mkdir -p "$1"; else touch "$1"; fi; mount --bind "$0" "$1"`,
			spec.mounts[target], filepath.Join(c.root, target))
	}
	if spec.readOnly {
		runCommand(e.t, "mount", "-o", "remount,bind,ro", c.root)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, name := range spec.dnsNames {
		e.names[name] = [4]byte(net.ParseIP(c.address).To4())
	}
	return c
}

// command returns a command that runs in the container. No step forks, so its PID is that of args[0].
func (c *container) command(ctx context.Context, user string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "nsenter", append([]string{"--net=/run/netns/" + c.id,
		"/usr/bin/unshare", "--uts", "/bin/sh", "-ec", `/bin/hostname "$0"; exec /usr/sbin/chroot "$@"`,
		c.hostname, "--userspec=" + cmp.Or(user, "0:0"), c.root}, args...)...)
	cmd.Env = append(strings.Fields(dockerfileValues(c.e.t, "ENV")[0]), c.environ...)
	return cmd
}

// start runs the main process. Without arguments, that is the image's entrypoint and command.
func (c *container) start(args ...string) *container {
	t := c.e.t
	if args == nil {
		args = []string{dockerfileWord(t, "ENTRYPOINT"), dockerfileWord(t, "CMD")}
	}
	log, err := os.Create(c.root + ".log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	c.main = c.command(t.Context(), c.user, args...)
	c.main.Stdout, c.main.Stderr = log, log
	if err := c.main.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of %s (%s):\n%s", c.hostname, c.id, c.log())
		}
	})
	return c
}

func (c *container) log() string { return readFile(c.e.t, c.root+".log") }

// started waits until the broker accepts clients.
func (c *container) started() *container {
	c.e.await(c.hostname+" has started", func() bool { return strings.Contains(c.log(), "Server startup complete") })
	return c
}

// try runs a command as `docker exec` does, and returns its output.
func (c *container) try(user string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.e.t.Context(), 3*client.Timeout)
	defer cancel()
	out, err := c.command(ctx, user, args...).CombinedOutput()
	return string(out), err
}

// exec runs a command that must succeed, as the container's user.
func (c *container) exec(args ...string) string {
	c.e.t.Helper()
	out, err := c.try(c.user, args...)
	if err != nil {
		c.e.t.Fatalf("%s: %q: %v\n%s", c.hostname, args, err, out)
	}
	return out
}

// remove ends the main process, if there is one, and removes the container's address and names. After
// SIGTERM, the process must exit with code 0.
func (c *container) remove(signal syscall.Signal) {
	c.e.t.Helper()
	if c.main != nil {
		if err := cmp.Or(c.main.Process.Signal(signal), c.main.Wait()); err != nil && signal == syscall.SIGTERM {
			c.e.t.Fatalf("stop %s: %v", c.hostname, err)
		}
	}
	runCommand(c.e.t, "ip", "link", "delete", c.id)
	c.e.mu.Lock()
	defer c.e.mu.Unlock()
	for _, name := range c.dnsNames {
		delete(c.e.names, name)
	}
}

func (e *engine) await(what string, done func() bool) {
	e.t.Helper()
	for deadline := time.Now().Add(2 * client.Timeout); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			e.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
