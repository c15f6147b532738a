package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Peers holds the keys from which Load derives the rest of Options.Cluster. If that has no Listen or Seeds, and there
// is no DNSName, the node is standalone until it joins a cluster or another node joins it.
type Peers struct {
	// NoStandby keeps the inter-node port of a standalone node closed although it has a secret.
	NoStandby bool
	// DNSName resolves to the addresses of all nodes. If set, it replaces the seeds, and is looked up until it has
	// Balancing.TargetClusterSize addresses.
	DNSName string
	TLS     ClusterTLS

	distribution                   distribution
	formation                      formation
	secretFile, acceptedSecretFile string
}

// formation holds RabbitMQ's cluster_formation keys. Load converts them to Cluster.Seeds or
// Peers.DNSName.
type formation struct {
	Backend  string
	Nodes    []string // classic_config: HOST:PORT of each node
	Hostname string   // dns: the name to resolve
	Ordinal  int      // k8s: ordinal of the first pod
	SeedNode []string // k8s: HOST:PORT of the first seed; at most one element
}

// ClusterPort is the default port for inter-node connections, as in RabbitMQ.
const ClusterPort = "25672"

// maxSeeds limits the number of seed nodes.
const maxSeeds = 256

// discoveryBackends maps each name of a supported peer discovery backend to its canonical name.
var discoveryBackends = map[string]string{
	"": "classic", "classic": "classic", "config": "classic", "classic_config": "classic",
	"rabbit_peer_discovery_classic_config": "classic",
	"dns":                                  "dns", "rabbit_peer_discovery_dns": "dns",
	"k8s": "k8s", "kubernetes": "k8s", "rabbit_peer_discovery_k8s": "k8s",
}

// clusterKeys returns the keys for cluster formation and queue placement.
func clusterKeys(o *Options) []key {
	c, p, f := &o.Cluster, &o.Peers, &o.Peers.formation
	return slices.Concat(p.distribution.keys(), []key{
		{name: "cluster.listen", set: clusterListener(&c.Listen)},
		{name: "cluster.seeds.$n", set: seeds(&c.Seeds)},
		{name: "cluster.secret", set: secret(&c.Secret)},
		{name: "cluster.secret_file", set: nonEmptyString(&p.secretFile)},
		{name: "cluster.accepted_secret", set: secret(&c.AcceptedSecret)},
		{name: "cluster.accepted_secret_file", set: nonEmptyString(&p.acceptedSecretFile)},
		{name: "cluster.tls.certfile", set: nonEmptyString(&p.TLS.CertFile)},
		{name: "cluster.tls.keyfile", set: nonEmptyString(&p.TLS.KeyFile)},
		{name: "cluster.tls.cacertfile", set: nonEmptyString(&p.TLS.CAFile)},
		{name: "cluster_formation.peer_discovery_backend", set: nonEmptyString(&f.Backend)},
		{name: "cluster_formation.classic_config.nodes.$node", set: nodes(&f.Nodes)},
		{name: "cluster_formation.dns.hostname", set: nonEmptyString(&f.Hostname)},
		{name: "cluster_formation.k8s.ordinal_start", set: integer(&f.Ordinal, 0, math.MaxInt32)},
		{name: "cluster_formation.k8s.seed_node", set: nodes(&f.SeedNode)},
		{name: "cluster_formation.target_cluster_size_hint", set: integer(&c.Balancing.TargetClusterSize, 0, maxSeeds)},
		{name: "classic_queue.replicas", set: integer(&c.Placement.ClassicReplicas, 1, math.MaxInt32)},
		{name: "cluster_partition_handling", lenient: true, set: o.partitionHandling},
		{name: "queue_leader_locator",
			set: oneOf(&c.Placement.LeaderLocator, "client-local", "balanced", "random", "least-leaders")},
		{name: "queue_master_locator", set: oneOf(&c.Placement.MasterLocator, "min-masters", "client-local", "random")},
		{name: "quorum_queue.initial_cluster_size", set: integer(&c.Placement.Replicas, 1, math.MaxInt32)},
		{name: "quorum_queue.member_placement_tag", set: nonEmptyString(&c.Placement.MemberPlacementTag)},
	})
}

// partitionHandling accepts all of RabbitMQ's modes. Raft recovers from partitions by itself, so
// autoheal is the same as ignore. See finishTuning for pause_if_all_down.
func (o *Options) partitionHandling(s Setting) error {
	o.Cluster.PauseMinority = s.Value == "pause_minority"
	return s.checkOneOf("ignore", "autoheal", "pause_minority", "pause_if_all_down")
}

func clusterListener(addr *string) setter {
	return func(s Setting) error {
		var at []string
		if err := listener(&at)(s); err != nil {
			return s.errorf("must be a port, or IP:PORT as in 10.0.0.1:%s", ClusterPort)
		}
		*addr = at[0]
		return nil
	}
}

func secret(at *[]byte) setter {
	return func(s Setting) error {
		*at = []byte(s.Value)
		return nonEmptyString(new(string))(s)
	}
}

// seeds returns a setter that appends a node address. It rejects duplicates, which would count as
// two nodes.
func seeds(at *[]string) setter {
	keys := map[string]string{}
	return func(s Setting) error {
		address, ok := NodeAddress(s.Value)
		switch before := keys[address]; {
		case !ok:
			return s.errorf("must be HOST, HOST:PORT, or the name of a node such as rabbit@host1")
		case before != "":
			return s.errorf("names the same node as %s", before)
		case len(*at) == maxSeeds:
			return s.errorf("too many seed nodes: the limit is %d", maxSeeds)
		}
		keys[address] = s.Key
		*at = append(*at, address)
		return nil
	}
}

// nodes is like seeds, but requires the form NAME@HOST.
func nodes(at *[]string) setter {
	add := seeds(at)
	return func(s Setting) error {
		if !strings.Contains(s.Value, "@") {
			return s.errorf("must be the name of a node, such as rabbit@host1")
		}
		return add(s)
	}
}

// NodeAddress converts HOST, HOST:PORT or a node name to a canonical HOST:PORT. The form must be
// canonical because nodes compare their seed lists as strings.
func NodeAddress(text string) (address string, ok bool) {
	if name, host, named := strings.Cut(text, "@"); named {
		if text = host; name == "" {
			return "", false
		}
	}
	host, port := strings.Trim(text, "[]"), ClusterPort
	if _, err := netip.ParseAddr(host); err != nil {
		if h, p, err := net.SplitHostPort(text); err == nil {
			host, port = h, p
		}
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return "", false
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		host = ip.String()
	} else if host = strings.ToLower(strings.TrimSuffix(host, ".")); host == "" || len(host) > 253 ||
		strings.ContainsFunc(host, invalidKeyRune) {
		return "", false
	}
	return net.JoinHostPort(host, strconv.FormatUint(n, 10)), true
}

// finishCluster decides whether the node is clustered, determines its seeds, and validates the
// cluster settings.
func (l *loader) finishCluster() {
	c, p := &l.options.Cluster, &l.options.Peers
	reason := "cluster.listen"
	switch usesFormation := l.hasKeyWithPrefix("cluster_formation.classic_config.") || p.formation.Backend != ""; {
	case len(c.Seeds) > 0:
		reason = "cluster.seeds"
		if usesFormation {
			l.warn("cluster_formation.* is ignored: cluster.seeds takes precedence")
		}
	case usesFormation:
		l.applyFormation()
	}
	l.finishSecret()
	l.options.Web.API.TargetClusterSize = c.Balancing.TargetClusterSize
	hasPeers := len(c.Seeds) > 0 || p.DNSName != ""
	switch {
	case len(c.Secret) > 0 || !hasPeers && c.Listen == "":
	case reason == "cluster.seeds" || c.Listen != "":
		l.fail(fmt.Errorf("cluster.secret is missing: %s requires it; set cluster.secret or "+
			"cluster.secret_file to the same secret on all nodes", reason))
	default:
		l.cannotDiscover("cluster_formation.* is ignored: clustering requires a shared secret",
			"set RABBITMQ_ERLANG_COOKIE or cluster.secret to the same value on all nodes")
		c.Seeds, p.DNSName, hasPeers = nil, "", false
	}
	l.finishPort(hasPeers)
	l.options.usePeerPort()
	if c.Listen == "" && !hasPeers {
		l.finishStandalone()
		return
	}
	listen := cmp.Or(c.Listen, c.DefaultListen)
	if o := l.options; o.ownPort() != "0" && slices.Contains(slices.Concat(o.Listen.TCP, o.Listen.TLS), listen) {
		l.fail(fmt.Errorf("cluster.listen: %s is already used by an AMQP listener", listen))
	}
	if err := p.TLS.check(); err != nil {
		l.fail(err)
	} else if host := l.host(); p.TLS.lacksHost(host) {
		l.warn("cluster.tls.certfile: %s is not valid for this node's host %s, so other nodes cannot "+
			"connect to this node and will report it as down", p.TLS.CertFile, host)
	}
}

// finishStandalone checks the cluster settings of a node that has neither peers nor cluster.listen.
// The node can serve clients without its inter-node port, so nothing here is an error.
func (l *loader) finishStandalone() {
	c, p := &l.options.Cluster, &l.options.Peers
	if len(c.Secret) == 0 {
		if l.hasKeyWithPrefix("cluster.") {
			l.warn("cluster.* is ignored: neither cluster.seeds nor cluster.listen is set")
		}
		return
	}
	if err := p.TLS.check(); err != nil { // never fall back to a port without TLS
		l.warn("the inter-node port stays closed until the cluster.tls.* settings are corrected: %v", err)
		p.NoStandby = true
	}
}

// cannotDiscover reports that the node cannot look for its peers. Each node would then confirm messages as a broker of
// its own, so it serves no clients, unless the settings ask for a single node.
func (l *loader) cannotDiscover(cause, fix string) {
	c, origin := &l.options.Cluster, l.origin("cluster_formation.peer_discovery_backend")
	own, _ := NodeAddress(l.host())
	if size := c.Balancing.TargetClusterSize; size == 1 || size == 0 && slices.Equal(c.Seeds, []string{own}) {
		l.problem(origin, cause+", so the node runs standalone", fix)
		return
	}
	l.unprotected(messagingPorts, origin, cause, fix+"; for a standalone node, remove cluster_formation.*")
}

// host returns the host name that other nodes use to reach this node.
func (l *loader) host() string {
	_, host, _ := strings.Cut(l.options.NodeName, "@")
	if host == "" {
		host, _ = os.Hostname() // on error, startup uses a fallback name
	}
	return host
}

// hasKeyWithPrefix reports whether any setting's key starts with prefix.
func (l *loader) hasKeyWithPrefix(prefix string) bool {
	return slices.ContainsFunc(l.options.Settings, func(s Setting) bool { return strings.HasPrefix(s.Key, prefix) })
}

// applyFormation converts RabbitMQ's cluster_formation keys to seeds or a DNS name.
func (l *loader) applyFormation() {
	c, p := &l.options.Cluster, &l.options.Peers
	f := p.formation
	backend, known := discoveryBackends[f.Backend]
	switch {
	case !known:
		l.cannotDiscover("cluster_formation.peer_discovery_backend = "+f.Backend+" is ignored: the node cannot "+
			"discover its peers", "use classic_config, dns or k8s, or list the nodes in cluster.seeds")
	case backend == "classic":
		c.Seeds = f.Nodes
	case backend == "k8s":
		l.seedsFromPodName()
	case f.Hostname == "":
		l.fail(errors.New("cluster_formation.dns.hostname is missing: peer_discovery_backend = dns requires it"))
	default:
		p.DNSName = strings.ToLower(strings.TrimSuffix(f.Hostname, "."))
	}
}

// defaultPodCount is the number of pods if target_cluster_size_hint is not set.
const defaultPodCount = 3

// seedsFromPodName derives the seeds from this pod's host name, NAME-N.DOMAIN. Kubernetes numbers
// the pods of a StatefulSet consecutively, so every pod computes the same list without calling the
// Kubernetes API.
func (l *loader) seedsFromPodName() {
	c, p := &l.options.Cluster, &l.options.Peers
	host := l.host() // an empty host is rejected below
	pod, rest, _ := strings.Cut(host, ".")
	dash := strings.LastIndexByte(pod, '-')
	if dash < 1 || !isDigits(pod[dash+1:]) || dash == len(pod)-1 {
		l.fail(fmt.Errorf("cluster_formation.peer_discovery_backend: k8s requires the pod's host name in "+
			"RABBITMQ_NODENAME, such as rabbit@rabbitmq-0.rabbitmq-nodes, but the host is %q", host))
		return
	}
	c.Seeds = slices.Clone(p.formation.SeedNode)
	for n := range cmp.Or(c.Balancing.TargetClusterSize, defaultPodCount) {
		name := fmt.Sprintf("%s-%d", pod[:dash], p.formation.Ordinal+n)
		if rest != "" {
			name += "." + rest
		}
		if address, ok := NodeAddress(name); ok && !slices.Contains(c.Seeds, address) {
			c.Seeds = append(c.Seeds, address)
		}
	}
}

// readSecretFile reads the secret from the file that the setting key_file names, if any.
func (l *loader) readSecretFile(key, file string, secret *[]byte) {
	if file == "" {
		return
	}
	if len(*secret) > 0 {
		l.fail(fmt.Errorf("%[1]s and %[1]s_file are both set; remove one", key))
	}
	text, err := os.ReadFile(file)
	*secret = bytes.TrimRight(text, "\r\n")
	if err == nil && len(*secret) == 0 {
		err = fmt.Errorf("%s is empty", file)
	}
	if err != nil {
		l.fail(fmt.Errorf("%s_file: %w", key, err))
		*secret = []byte("unknown") // suppress the follow-up error about a missing secret
	}
}

// finishSecret determines the cluster secret. It uses cluster.secret or cluster.secret_file, then
// RABBITMQ_ERLANG_COOKIE, then $HOME/.erlang.cookie, then the Erlang argument -setcookie.
func (l *loader) finishSecret() {
	c, p := &l.options.Cluster, &l.options.Peers
	l.readSecretFile("cluster.secret", p.secretFile, &c.Secret)
	l.readSecretFile("cluster.accepted_secret", p.acceptedSecretFile, &c.AcceptedSecret)
	if len(c.Secret) == 0 {
		c.Secret = []byte(strings.TrimRight(l.environ["ERLANG_COOKIE"], "\r\n"))
	}
	if len(c.Secret) > 0 {
		return
	}
	for _, v := range l.variables {
		home, ok := strings.CutPrefix(v, "HOME=")
		if !ok || home == "" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(home, ".erlang.cookie"))
		c.Secret = bytes.TrimRight(text, "\r\n")
		if err != nil && !errors.Is(err, fs.ErrNotExist) && (c.Listen != "" || len(c.Seeds) > 0 || p.DNSName != "") {
			l.fail(fmt.Errorf("cannot read the Erlang cookie to use as the cluster secret: %w", err))
		}
	}
	argument := l.erlangArgument("-setcookie")
	if len(c.Secret) == 0 {
		c.Secret = []byte(argument)
	} else if argument != "" && argument != string(c.Secret) {
		// Erlang prefers the argument, but the other members may read only the file.
		l.warn("-setcookie is ignored, because $HOME/.erlang.cookie contains a different Erlang cookie; " +
			"to use the argument, delete the file or set RABBITMQ_ERLANG_COOKIE on all nodes")
	}
}
