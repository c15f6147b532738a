package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/testcluster"
)

// production is a cluster that is set up as the production checklist says, behind HAProxy.
type production struct {
	t        *testing.T
	nodes    []*node
	dir      string // stands for /etc/leveret
	balancer *node
	release  string // the binary of the nodes that are not upgraded yet
	upgraded int    // the nodes below this index run the current build
	loads    []*load
}

// TestProductionProcedures sets up three nodes of the latest release by the production checklist, and
// upgrades them by the manual's rolling upgrade while clients publish and consume through HAProxy. It
// then runs the checklist's checks and kills a node. No confirmed message may be lost.
func TestProductionProcedures(t *testing.T) {
	testcluster.NeedProcesses(t, "a released binary")
	nodes := prepareCluster(t, 3, "")
	p := &production{t: t, nodes: nodes, dir: t.TempDir(), balancer: prepareStandalone(t, testcluster.Reserve(t, 1), 0),
		release: harness.Released(t, harness.LatestRelease)}
	p.writeCertificate()
	p.writeFile(filepath.Join(p.dir, "cluster.secret"), "a long random string\n")
	for i, n := range nodes {
		p.configure(i)
		n.UseBinary(p.release)
		n.Launch()
	}
	for _, n := range nodes {
		n.Await()
	}
	p.startHAProxy()
	p.run(0, "leveret ctl --data-dir DIR add_user shop password")
	p.run(0, "leveret ctl --data-dir DIR set_permissions shop ^shop ^(shop|amq.default) ^shop")
	p.startClients()
	p.awaitVoters()

	for i, n := range nodes { // "Before you upgrade"
		p.run(i, "leveret ctl --data-dir DIR backup "+n.backupFile())
		if output, err := n.runCommand("leveret config check " + n.ConfigFile); err != nil {
			t.Fatal(err, output)
		}
	}
	for i := range nodes {
		p.follow(i, "operate/upgrading.md", "### Rolling upgrade")
	}
	p.checkDeliveries()
	for i := range nodes {
		p.follow(i, "operate/production-checklist.md", "## Verify the setup")
	}

	p.pauseClients(false)
	p.awaitConfirms(p.loads)
	nodes[1].Kill()
	p.awaitConfirms(slices.DeleteFunc(slices.Clone(p.loads), func(l *load) bool { return !l.available }))
	nodes[1].Start()
	p.checkDeliveries()
}

// configure writes the checklist's example configuration for node i.
func (p *production) configure(i int) {
	_, example, _ := strings.Cut(docSection(p.t, "operate/production-checklist.md", "## Example configuration"), "```ini\n")
	example, _, _ = strings.Cut(example, "```")
	replacements := []string{"leveret@host1", p.nodes[i].name(i), "/etc/leveret", p.dir,
		"2GB", "10MB"} // the test does not depend on the free space of this machine
	for k, n := range p.nodes {
		replacements = append(replacements, fmt.Sprint("host", k+1), n.NodeIP())
	}
	p.writeFile(p.nodes[i].ConfigFile, strings.NewReplacer(replacements...).Replace(example))
}

func (p *production) writeFile(name, text string) {
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

// writeCertificate creates one self-signed certificate for all addresses, which is also the CA.
func (p *production) writeCertificate() {
	addresses := []net.IP{net.ParseIP(p.balancer.ClientIP())}
	for _, n := range p.nodes {
		addresses = append(addresses, net.ParseIP(n.NodeIP()))
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "leveret"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0), IPAddresses: addresses,
		IsCA: true, BasicConstraintsValid: true}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		p.t.Fatal(err)
	}
	keyBytes, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		p.t.Fatal(err)
	}
	for name, block := range map[string]*pem.Block{"ca.pem": {Type: "CERTIFICATE", Bytes: certificate},
		"node.pem": {Type: "CERTIFICATE", Bytes: certificate}, "node.key": {Type: "PRIVATE KEY", Bytes: keyBytes}} {
		p.writeFile(filepath.Join(p.dir, name), string(pem.EncodeToMemory(block)))
	}
}

// startHAProxy runs the shipped HAProxy configuration with the changes for TLS that the checklist
// names.
func (p *production) startHAProxy() {
	shipped, err := os.ReadFile(filepath.Join("..", "..", "deploy", "compose", "haproxy.cfg"))
	if err != nil {
		p.t.Fatal(err)
	}
	replacements := []string{"5672", "5671", "parse-resolv-conf", "nameserver unused 127.0.0.1:53",
		"default-server ", "default-server check-ssl ca-file " + filepath.Join(p.dir, "ca.pem") + " "}
	for k, n := range p.nodes {
		replacements = append(replacements, fmt.Sprintf("rabbit%d:", k+1), n.NodeIP()+":")
	}
	file := filepath.Join(p.dir, "haproxy.cfg")
	p.writeFile(file, strings.NewReplacer(replacements...).Replace(string(shipped)))

	var output strings.Builder
	haproxy, err := p.balancer.Execute(harness.Program{Binary: "/usr/sbin/haproxy", Output: &output,
		Arguments: []string{"-db", "-f", file}})
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() {
		_ = haproxy.Signal(syscall.SIGKILL) // fails if it has exited
		if <-haproxy.Done(); p.t.Failed() {
			p.t.Log("output of HAProxy:\n", output.String())
		}
	})
}

// startClients starts three publishers and two consumers for each queue. They know only the load
// balancer, and reconnect when their connection closes.
func (p *production) startClients() {
	url := fmt.Sprintf("amqps://shop:password@%s:5671/?cacertfile=%s/ca.pem", p.balancer.ClientIP(), p.dir)
	f := &faultRun{t: p.t, urls: []string{url, url, url}, rate: 300}
	ctx, stop := context.WithCancel(context.Background())
	p.t.Cleanup(func() {
		stop()
		f.clients.Wait()
		for _, l := range p.loads {
			p.t.Log(l.summary())
		}
	})
	for _, w := range []workload{
		{queue: "shop.orders", arguments: quorumType, available: true},
		{queue: "shop.payments", arguments: quorumType, transactional: true},
		{queue: "shop.mail", available: true}, // from the end of the upgrade on
	} {
		eventually(p.t, w.queue+" is declared through HAProxy", func() (declared bool) {
			withChannel(ctx, url, func(ch *amqp.Channel) { declared = w.declare(ch) == nil })
			return declared
		})
		p.loads = append(p.loads, newLoad(ctx, f, w))
	}
	p.awaitConfirms(p.loads)
}

// awaitVoters waits until the new cluster can tolerate the loss of a node.
func (p *production) awaitVoters() {
	url := "http://admin:replace-with-a-long-random-string@" + p.nodes[0].API() + "/api/nodes"
	eventually(p.t, "all nodes vote", func() bool {
		body, err := apitest.Client{}.Try("GET", url, "")
		return err == nil && strings.Count(body, `"voter"`) == len(p.nodes)
	})
}

// follow runs the commands of a procedure on node i. Starting the node upgrades it.
func (p *production) follow(i int, page, heading string) {
	p.t.Helper()
	n, ran := p.nodes[i], 0
	paths := strings.NewReplacer("/etc/leveret/leveret.conf", n.ConfigFile, "/var/lib/leveret", "DIR")
	for line := range strings.Lines(docSection(p.t, page, heading)) {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "leveret server "):
			n.AwaitEnd()
			p.awaitConfirms(p.loads[:2]) // the quorum queues work while the node is down
			n.UseBinary("")
			p.upgraded = i + 1
			n.Start()
		case strings.HasPrefix(line, "leveret doctor "): // a finding stays visible for a while after its cause
			var output string
			defer func() {
				if p.t.Failed() {
					p.t.Log(output)
				}
			}()
			eventually(p.t, "the doctor finds nothing", func() bool {
				output, _ = p.command(i, paths.Replace(line))
				return strings.Contains(output, "is healthy")
			})
		case strings.HasPrefix(line, "leveret "):
			p.run(i, paths.Replace(line))
			ran++
		}
	}
	if ran == 0 {
		p.t.Fatalf("%s has no commands under %q", page, heading)
	}
}

// command runs a command line with the binary that is installed on node i.
func (p *production) command(i int, line string) (string, error) {
	cmd := harness.Command(p.t, strings.Fields(strings.ReplaceAll(line, "DIR", p.nodes[i].Dir()))[1:]...)
	if i >= p.upgraded {
		cmd = exec.Command(p.release, cmd.Args[1:]...)
	}
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (p *production) run(i int, line string) {
	p.t.Helper()
	if output, err := p.command(i, line); err != nil {
		p.t.Fatalf("node %d: %s: %v: %s", i, line, err, output)
	}
}

// awaitConfirms waits until each publisher of the loads has received a confirm for a new message.
func (p *production) awaitConfirms(loads []*load) {
	p.t.Helper()
	for _, l := range loads {
		published, _ := l.progress()
		eventually(p.t, l.queue+" confirms messages of all publishers", func() bool {
			_, confirms := l.progress()
			return slices.Min(confirms) > published
		})
	}
}

func (p *production) pauseClients(paused bool) {
	for _, l := range p.loads {
		l.paused.Store(paused)
	}
}

// checkDeliveries pauses the publishers, and waits until every confirmed message was delivered.
func (p *production) checkDeliveries() {
	p.t.Helper()
	p.awaitConfirms(p.loads)
	p.pauseClients(true)
	for _, l := range p.loads {
		eventually(p.t, "all confirmed messages of "+l.queue+" are delivered", func() bool {
			count, _ := l.missing(l.now() + 1)
			return count == 0
		})
	}
}
