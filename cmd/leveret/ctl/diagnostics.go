package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/cmd/leveret/unitflag"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/listenername"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

// healthCheckCommands returns the checks of the broker, its listeners and its certificates.
func healthCheckCommands() []command {
	return []command{
		{
			use:     "check_running",
			short:   "Fail unless the broker is running",
			example: "check_running -q",
			do:      checkRunning,
		},
		{use: "is_running", short: "Print whether the broker is running", do: isRunning},
		{use: "is_booting", short: "Print whether the node is booting", do: isBooting},
		{
			use:     "check_local_alarms",
			short:   "Fail if this node has a resource alarm",
			example: "check_local_alarms -q",
			do:      checkLocalAlarms,
		},
		{use: "check_alarms", short: "Fail if any cluster node has a resource alarm", do: checkAlarms},
		{
			use:   "check_port_connectivity",
			short: "Fail unless every listener accepts a TCP connection",
			flags: checkConnectivity,
		},
		{
			use:     "check_port_listener PORT",
			short:   "Fail unless the node listens on PORT",
			example: "check_port_listener 5672",
			do:      checkPort,
		},
		{
			use:   "check_protocol_listener PROTOCOL",
			short: "Fail unless the node has a listener for PROTOCOL",
			long: "PROTOCOL is amqp, amqp/ssl, http, https, http/prometheus, https/prometheus or " +
				"clustering. Aliases such as amqp091, amqps and prometheus also work.",
			example: "check_protocol_listener amqp",
			do:      checkProtocol,
		},
		{use: "check_virtual_hosts", short: "Fail unless all virtual hosts are running", do: checkVHosts},
		{
			use:   "check_if_metadata_store_is_initialized",
			short: "Fail unless the metadata store is initialized",
			do:    checkMetadata("initialized"),
		},
		{
			use:   "check_if_metadata_store_is_initialized_with_data",
			short: "Fail unless the metadata store is initialized and has virtual hosts and users",
			do:    checkMetadata("initialized/with-data"),
		},
		{
			use:     "check_for_quorum_queues_without_an_elected_leader PATTERN",
			short:   "Fail if a quorum queue that matches PATTERN has no leader",
			long:    "PATTERN is a regular expression for queue names.",
			example: "check_for_quorum_queues_without_an_elected_leader '.*' --across-all-vhosts",
			flags:   checkLeaders,
		},
		{
			use:     "check_certificate_expiration",
			short:   "Fail if a listener's TLS certificate expires soon",
			example: "check_certificate_expiration --within 30 --unit days",
			flags:   checkCertificates,
		},
	}
}

// nodeInfoCommands returns the commands that describe the node and its environment.
func nodeInfoCommands() []command {
	return []command{
		{use: "certificates", short: "Print the certificates that the TLS listeners present", do: certificates},
		{use: "os_env", short: "List the RABBITMQ_* variables that the node was started with", do: osEnv},
		{use: "tls_versions", short: "List the supported TLS versions", do: tlsVersions},
		{use: "listeners", short: "List the node's listeners", do: listListeners},
		{use: "alarms", short: "List the resource alarms of all cluster nodes", do: listAlarms},
		{
			use:   "server_version",
			short: "Print the RabbitMQ version that the node is compatible with",
			do:    serverVersion,
		},
		{
			use:   "erlang_version",
			short: "Print the node's runtime: the Leveret and Go versions",
			flags: func(f *pflag.FlagSet) action {
				f.Bool("details", false, "no effect: the full version is always printed")
				offlineFlag(f)
				return erlangVersion
			},
		},
		{
			use:     "memory_breakdown",
			short:   "Show the node's memory use by category",
			example: "memory_breakdown --unit mb",
			flags:   memoryBreakdown,
		},
		{
			use:   "resolve_hostname NAME",
			short: "Resolve a host name on this machine",
			flags: resolveHostname,
		},
	}
}

// diagnosticsCommands returns the commands of rabbitmq-diagnostics.
func diagnosticsCommands() []command {
	all := slices.Concat(healthCheckCommands(), nodeInfoCommands(), criticalityCommands(), logCommands(),
		profileCommands(), recentDiagnosticsCommands())
	all = append(all, quorumStatusCommand, streamStatusCommand, initialSyncCommand)
	shared := []string{"ping", "status", "cluster_status", "environment", "report", "wait", "node_health_check",
		"check_if_any_deprecated_features_are_used", "has_reached_target_cluster_size", "shovel_status",
		"federation_status", "help", "version"}
	for _, k := range ctlCommands() {
		if name := k.name(); strings.HasPrefix(name, "list_") || slices.Contains(shared, name) {
			all = append(all, k)
		}
	}
	return all
}

func offlineFlag(f *pflag.FlagSet) {
	f.Bool("offline", false, "no effect: the tool and the node are the same binary")
}

// runningStatus reports whether the broker is running, and returns RabbitMQ's message for that.
func (r *run) runningStatus() (bool, string, error) {
	_, err := r.fetchName()
	if isBrokerStopped(err) || isStarting(err) {
		return false, "RabbitMQ on node " + r.nodeName() +
			" is not running or has not fully booted yet (check with is_booting)", nil
	}
	return true, "RabbitMQ on node " + r.name + " is fully booted and running", err
}

func checkRunning(r *run) error {
	r.banner("Checking if RabbitMQ is running on node %s ...", r.nodeName())
	running, text, err := r.runningStatus()
	switch {
	case err != nil:
		return err
	case !running:
		return failed(exitUnavailable, text)
	}
	r.printMessage(text)
	return nil
}

// isRunning exits with code 0 whether or not the broker is running.
func isRunning(r *run) error {
	r.banner("Asking node %s for its status ...", r.nodeName())
	running, text, err := r.runningStatus()
	if err == nil {
		r.printValue(Table{{"message", text}, {"result", running}}, text)
	}
	return err
}

func isBooting(r *run) error {
	r.banner("Asking node %s for its boot status ...", r.nodeName())
	_, err := r.fetchName()
	text := "RabbitMQ on node " + r.nodeName() +
		" is fully booted (check with is_running), stopped or has not started booting yet"
	if isStarting(err) {
		text = "RabbitMQ on node " + r.nodeName() + " is booting"
	} else if err != nil && !isBrokerStopped(err) {
		return err
	}
	r.printValue(Table{{"message", text}, {"result", isStarting(err)}}, text)
	return nil
}

// dialTimeout limits each attempt to connect to a listener.
const dialTimeout = 5 * time.Second

// checkConnectivity connects to all listeners.
func checkConnectivity(f *pflag.FlagSet) action {
	address := f.String("address", "", "address to connect to, instead of each listener's own address")
	return func(r *run) error {
		r.banner("Testing TCP connections to all active listeners on node %s ...", r.nodeName())
		f, err := r.nodeInfo()
		if err != nil {
			return err
		}
		var bad []string
		for _, l := range f.listeners() {
			c, err := r.dialListener(cmp.Or(*address, strings.Trim(l.Interface, "[]")), l.Port)
			if err != nil {
				bad = append(bad, l.String())
				continue
			}
			_ = c.Close()
		}
		if bad != nil {
			text := "Connection to ports of the following listeners on node " + r.name + " failed: \n" +
				strings.Join(bad, "\n")
			return r.checkFailed(failed(exitUnavailable, text), Pair{"failures", list(bad)}, Pair{"node", r.name})
		}
		r.printPassed("Successfully connected to ports "+strings.Join(f.ports(), ", ")+" on node "+r.name+".",
			Pair{"listeners", list(f.listeners())}, Pair{"node", r.name})
		return nil
	}
}

// dialListener connects to a listener of the node. For a wildcard address it uses the host of a
// remote node, or else the loopback addresses. It does not resolve localhost, because a scratch
// image has no /etc/hosts.
func (r *run) dialListener(host string, port int) (net.Conn, error) {
	hosts := []string{host}
	if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
		hosts = []string{"127.0.0.1", "::1"}
		if r.remote != nil {
			remoteHost, _, _ := net.SplitHostPort(r.remote.Addresses[0]) // the address is canonical
			hosts = []string{remoteHost}
		}
	}
	var errs []error
	for _, host := range hosts {
		ctx, cancel := context.WithTimeout(r.cmd.Context(), dialTimeout)
		c, err := hostnet.Dial(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		cancel()
		if err == nil {
			return c, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// ports returns the ports of the listeners in ascending order, without duplicates.
func (f *nodeInfo) ports() []string {
	var ports []int
	for _, l := range f.listeners() {
		ports = append(ports, l.Port)
	}
	slices.Sort(ports)
	return toStrings(slices.Compact(ports))
}

func checkPort(r *run) error {
	port := r.args[0]
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return r.command.argumentError(r.tool, r.args, "the port must be a number")
	}
	r.banner("Asking node %s if there's an active listener on port %s ...", r.nodeName(), port)
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	ports := f.ports()
	if !slices.Contains(ports, port) { // without the "Error:" heading, as in RabbitMQ
		var open []any
		for _, l := range f.listeners() {
			open = append(open, l.Port)
		}
		text := fmt.Sprintf("No listener for port %s is active on node %s. Found listeners that use the "+
			"following ports: %s", port, r.name, strings.Join(ports, ", "))
		return r.checkFailed(&Exit{exitUnavailable, text}, Pair{"listeners", list(f.listeners())},
			Pair{"missing", port}, Pair{"ports", open})
	}
	r.printPassed(fmt.Sprintf("A listener for port %s is running on node %s.", port, r.name), Pair{"node", r.name},
		Pair{"port", port})
	return nil
}

// protocolAliases maps alternative protocol names to those that the API uses.
var protocolAliases = map[string]string{
	"amqp091": "amqp", "amqp0.9.1": "amqp", "amqp0-9-1": "amqp", "amqp10": "amqp", "amqps": "amqp/ssl",
	"amqp1.0": "amqp", "amqp1-0": "amqp", "amqp1_0": "amqp",
	"amqp+ssl": "amqp/ssl", "prometheus": "http/prometheus",
	"streams": "stream", "stream+ssl": "stream/ssl", "stream+tls": "stream/ssl", "streams+ssl": "stream/ssl",
	"kafka+ssl": "kafka/ssl", "kafka+tls": "kafka/ssl",
}

func checkProtocol(r *run) error {
	name := r.args[0]
	r.banner("Asking node %s if there's an active listener for protocol %s ...", r.nodeName(), name)
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	var have []string
	for _, l := range f.listeners() {
		have = append(have, l.Protocol)
	}
	slices.Sort(have)
	have = slices.Compact(have)
	wanted := listenername.Resolve(strings.ToLower(name))
	if known, ok := protocolAliases[wanted]; ok {
		wanted = known
	}
	if !slices.Contains(have, wanted) {
		text := fmt.Sprintf("No listener for protocol %s is active on node %s. Found listeners for the "+
			"following protocols: %s", name, r.name, strings.Join(have, ", "))
		return r.checkFailed(failed(exitUnavailable, text), Pair{"listeners", list(f.listeners())},
			Pair{"missing", name}, Pair{"protocols", list(have)})
	}
	r.printPassed(fmt.Sprintf("A listener for protocol %s is running on node %s.", name, r.name),
		Pair{"node", r.name}, Pair{"protocol", name})
	return nil
}

func checkVHosts(r *run) error {
	r.banner("Checking if all vhosts are running on node %s ...", r.nodeName())
	if _, err := r.call(http.MethodGet, "health/checks/virtual-hosts", nil); err != nil {
		return err
	}
	r.printPassed("Node " + r.nodeName() + " reported all vhosts as running")
	return nil
}

func checkMetadata(what string) func(*run) error {
	return func(r *run) error {
		r.banner("Checking if metadata store on node %s has finished initializing ...", r.nodeName())
		_, err := r.call(http.MethodGet, "health/checks/metadata-store/"+what, nil)
		if err == nil {
			r.printPassed("Metadata store on node " + r.nodeName() + " has completed its initialization")
		}
		return err
	}
}

func checkLeaders(f *pflag.FlagSet) action {
	all := f.Bool("across-all-vhosts", false, "check all virtual hosts instead of only --vhost")
	return func(r *run) error {
		in, where := "vhost "+r.vhost, api.Path("vhost", r.vhost)
		if *all {
			in, where = "all vhosts", "all-vhosts"
		}
		r.banner("Checking leader replicas of quorum queues matching '%s' in %s ...", r.args[0], in)
		_, err := r.call(http.MethodGet,
			"health/checks/quorum-queues-without-elected-leaders/"+where+"/"+api.Path("pattern", r.args[0]), nil)
		if err == nil {
			r.printPassed("Node " + r.nodeName() + " reported all quorum queue as having responsive leader replicas")
		}
		return err
	}
}

func listListeners(r *run) error {
	r.banner("Asking node %s to report its protocol listeners ...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	r.printValue(Table{{"listeners", list(f.listeners())}, {"node", r.name}, {"result", "ok"}},
		strings.Join(toStrings(f.listeners()), "\n"))
	return nil
}

func serverVersion(r *run) error {
	r.banner("Asking node %s for its RabbitMQ version...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	v := f.overview.ProductVersion
	r.printValue(Table{{"node", r.name}, {"result", "ok"}, {"value", v}}, v)
	return nil
}

func erlangVersion(r *run) error {
	r.banner("Asking node %s for its Erlang/OTP version...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	v := f.overview.Runtime
	r.printValue(Table{{"node", r.name}, {"result", "ok"}, {"value", v}}, v)
	return nil
}

// resolveHostname uses the local resolver, on the assumption that the node runs on this machine.
func resolveHostname(f *pflag.FlagSet) action {
	family := f.String("address-family", "IPv4", "address family: IPv4 or IPv6")
	offlineFlag(f)
	return func(r *run) error {
		network := map[string]string{"ipv4": "ip4", "ipv6": "ip6"}[strings.ToLower(*family)]
		if network == "" {
			return r.command.argumentError(r.tool, r.args, "--address-family must be IPv4 or IPv6")
		}
		r.banner("Asking node %s to resolve hostname %s to %s addresses...", r.nodeName(), r.args[0], *family)
		all, err := net.DefaultResolver.LookupIP(r.cmd.Context(), network, r.args[0])
		if err != nil {
			return failed(exitUnavailable, err.Error())
		}
		var addresses []string
		for _, ip := range all {
			addresses = append(addresses, ip.String())
		}
		r.printValue(Table{{"address_family", *family}, {"addresses", list(addresses)}, {"hostname", r.args[0]},
			{"node", r.nodeName()}, {"result", "ok"}},
			strings.Join(addresses, "\n"))
		return nil
	}
}

func profileCommands() []command {
	return []command{{
		use:     "cpu_profile FILE|-",
		short:   "Write a CPU profile of the node to a file or standard output",
		long:    "Use the profile with 'go tool pprof' or for a profile-guided build.",
		example: "cpu_profile cpu.pprof --seconds 30",
		flags:   cpuProfile,
	},
	}
}

func cpuProfile(f *pflag.FlagSet) action {
	seconds := f.Int("seconds", 10, "duration of the profile in seconds, at most 60")
	unitflag.Integers(f, units.Seconds, "seconds")
	return func(r *run) error {
		path := "leveret/profile?seconds=" + strconv.Itoa(*seconds)
		r.api.HTTP.Timeout = 0
		if r.args[0] == "-" {
			return r.stream(path, r.binaryOut())
		}
		r.banner("Taking a CPU profile of node %s for %d seconds ...", r.nodeName(), *seconds)
		return writeAtomically(r.args[0], func(w io.Writer) error { return r.stream(path, w) })
	}
}
