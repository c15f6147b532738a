package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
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
func rabbitCluster(script string, size int) ([]*product, error) {
	nodes := make([]*product, size)
	epmd, err := freePort()
	config := "cluster_formation.peer_discovery_backend = classic_config\n"
	for i := range nodes {
		config += fmt.Sprintf("cluster_formation.classic_config.nodes.%d = n%d@localhost\n", i+1, i)
	}
	for i := range nodes {
		node := rabbitNode{script: script, name: fmt.Sprintf("n%d@localhost", i), epmd: epmd, config: config}
		nodes[i] = &product{name: "a RabbitMQ node", isRabbitMQ: true, command: node.command}
	}
	return nodes, err
}

// rabbitNode describes how to start one RabbitMQ node.
type rabbitNode struct {
	script, name string
	epmd         int    // port
	config       string // lines for rabbitmq.conf
}

func (n rabbitNode) command(dir string, p ports) (*exec.Cmd, func(), error) {
	dist, err := freePort()
	if err != nil {
		return nil, nil, err
	}
	epmdPort := "ERL_EPMD_PORT=" + strconv.Itoa(n.epmd)
	cmd := exec.Command(n.script)
	cmd.Env = append(os.Environ(), "HOME="+dir, epmdPort, "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_CRASH_DUMP_SECONDS=0",
		"RABBITMQ_NODENAME="+n.name,
		"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1",
		"RABBITMQ_NODE_PORT="+strconv.Itoa(p.amqp),
		"RABBITMQ_DIST_PORT="+strconv.Itoa(dist),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1}",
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
