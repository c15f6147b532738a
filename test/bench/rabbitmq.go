package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

const rabbitName = "RabbitMQ"

// rabbitMQ returns the product for a standalone RabbitMQ, which is started by its server script.
// The node has its own epmd and writes only to its directory, so that it disturbs no other node.
func rabbitMQ(script string) *product {
	command := func(dir string, p ports) (*exec.Cmd, func(), error) {
		epmd, err := freePort()
		if err != nil {
			return nil, nil, err
		}
		return rabbitNode{script: script, name: "bench@localhost", epmd: epmd}.command(dir, p)
	}
	return &product{name: rabbitName, isRabbitMQ: true, binary: script, command: command}
}

// rabbitCluster returns the products for RabbitMQ nodes that share an epmd and find each other
// through their configuration.
func rabbitCluster(script string, size int, encrypted bool) ([]*product, error) {
	nodes := make([]*product, size)
	epmd, err := freePort()
	config := "cluster_formation.peer_discovery_backend = classic_config\n"
	for i := range nodes {
		config += fmt.Sprintf("cluster_formation.classic_config.nodes.%d = n%d@localhost\n", i+1, i)
	}
	for i := range nodes {
		node := rabbitNode{script: script, name: fmt.Sprintf("n%d@localhost", i), epmd: epmd, config: config,
			encrypted: encrypted}
		nodes[i] = &product{name: "a RabbitMQ node", isRabbitMQ: true, command: node.command}
	}
	return nodes, err
}

// rabbitNode describes how to start one RabbitMQ node.
type rabbitNode struct {
	script, name string
	epmd         int    // port
	config       string // lines for rabbitmq.conf
	encrypted    bool   // TLS between the nodes
}

func (n rabbitNode) command(dir string, p ports) (*exec.Cmd, func(), error) {
	dist, err := freePort()
	if err != nil {
		return nil, nil, err
	}
	erlang := "-kernel inet_dist_use_interface {127,0,0,1}"
	if n.encrypted {
		options, err := writeDistributionTLS(dir)
		if err != nil {
			return nil, nil, err
		}
		erlang += " -proto_dist inet_tls -ssl_dist_optfile " + options
	}
	epmdPort := "ERL_EPMD_PORT=" + strconv.Itoa(n.epmd)
	cmd := exec.Command(n.script)
	cmd.Env = append(os.Environ(), "HOME="+dir, epmdPort, "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_CRASH_DUMP_SECONDS=0",
		"RABBITMQ_NODENAME="+n.name,
		"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
		"RABBITMQ_NODE_PORT="+strconv.Itoa(p.amqp),
		"RABBITMQ_DIST_PORT="+strconv.Itoa(dist),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+erlang,
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "mnesia"),
		"RABBITMQ_LOG_BASE="+filepath.Join(dir, "log"),
		"RABBITMQ_PID_FILE="+filepath.Join(dir, "pid"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "plugins"),
		"RABBITMQ_CONF_ENV_FILE=/dev/null",
		"RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq"))
	plugins := "[]."
	if p.http > 0 {
		plugins = "[rabbitmq_management,rabbitmq_prometheus]."
		n.config += fmt.Sprintf("management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = %d\n", p.http)
	}
	if p.metrics > 0 {
		n.config += fmt.Sprintf("prometheus.tcp.ip = 127.0.0.1\nprometheus.tcp.port = %d\n", p.metrics)
	}
	if p.shovels { // without the statistics, whose collection is no cost of a shovel
		plugins = "[rabbitmq_management,rabbitmq_shovel]."
		n.config += "management_agent.disable_metrics_collector = true\nmanagement.disable_stats = true\n"
	}
	if p.stream > 0 {
		plugins = "[rabbitmq_stream]."
		n.config += streamListener(p.stream)
	}
	if p.mqtt > 0 {
		plugins = "[" + pluginsEnabled + "]."
		n.config += pluginConfig(p)
	}
	stopEpmd := func() {
		epmd := filepath.Join(filepath.Dir(n.script), "epmd") // test/rabbitmq4.sh links it there
		if _, err := os.Stat(epmd); err != nil {
			epmd = "epmd"
		}
		kill := exec.Command(epmd, "-kill")
		kill.Env = append(os.Environ(), epmdPort)
		_ = kill.Run() // epmd refuses while another node of the cluster runs, or may have exited
	}
	return cmd, stopEpmd, errors.Join(
		os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), []byte(n.config), 0o600),
		os.WriteFile(filepath.Join(dir, "plugins"), []byte(plugins), 0o600),
		os.WriteFile(filepath.Join(dir, ".erlang.cookie"), []byte("BENCHMARKONLOOPBACK"), 0o600))
}

// writeDistributionTLS writes the TLS options of Erlang's distribution, which RabbitMQ also applies to the replication
// of streams, and returns their path. The nodes do not verify certificates, which would affect only the handshake.
func writeDistributionTLS(dir string) (path string, _ error) {
	certFile, err := writeCertificate(dir)
	path = filepath.Join(dir, "distribution.config")
	options := fmt.Sprintf("[{server, [{certfile, %q}]}, {client, [{verify, verify_none}]}].\n", certFile)
	return path, errors.Join(err, os.WriteFile(path, []byte(options), 0o600))
}

// writeCertificate writes a self-signed certificate and its key to one file.
func writeCertificate(dir string) (path string, _ error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{NotBefore: time.Now(), NotAfter: time.Now().AddDate(0, 0, 7)}
	cert, err1 := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, err2 := x509.MarshalPKCS8PrivateKey(key)
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	path = filepath.Join(dir, "node.pem")
	return path, errors.Join(err1, err2, os.WriteFile(path, both, 0o600))
}
