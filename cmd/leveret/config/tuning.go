package config

import (
	"crypto/tls"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt"
)

// This file has the optional behaviour of a node. None of its keys restricts access, so they are lenient.

// maxInitialFrameMax limits the memory that a client can make the node allocate before it logs in.
const maxInitialFrameMax = 1 << 20

func tuningKeys(o *Options) []key {
	r, api, metrics := &o.Rules, &o.Web.API, &o.Web.Metrics
	const incoming = "message_interceptors.incoming."
	return lenient(slices.Concat([]key{
		{name: "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration", set: boolean(&r.RelaxedRedeclare)},
		{name: incoming + "set_header_timestamp.overwrite", set: interceptor(&r.Interceptors.Timestamp)},
		{name: incoming + "set_header_routing_node.overwrite", set: interceptor(&r.Interceptors.RoutingNode)},
		{name: "channel_tx_message_max", set: limitOrUnlimited(&r.TxMessages)},
		{name: "channel_tx_requeue_on_refusal", set: negated(&r.TxAcknowledgesOnRefusal)},
		{name: "runtime_parameters.global.max_name_length", set: limitOrUnlimited(&r.GlobalNameLength)},
		{name: "runtime_parameters.global.max_value_size",
			set: withUnit(units.Bytes, limitOrUnlimited(&r.GlobalValueSize))},
		{name: "initial_frame_max", set: o.initialFrameMax},
		{name: "consumer_timeout_response", set: oneOf(&o.Protocol.ConsumerTimeoutResponse, "notify_consumer", "close_channel")},
		{name: "reverse_dns_lookups", set: boolean(&o.Protocol.ReverseDNS)},
		{name: "listeners.startup_delay", set: seconds(&o.StartupDelay)},
		{name: "product.name", set: nonEmptyString(&api.ProductName)},
		{name: "motd_file", set: nonEmptyString(&o.MOTDFile)},
		{name: "cluster_tags.$tag", set: mapEntry(&o.ClusterTags)},
		{name: "node_tags.$tag", set: mapEntry(&api.NodeTags)},
		{name: "cluster_partition_handling.pause_if_all_down.nodes.$name", set: stringList(&o.Cluster.PauseIfAllDown)},
	}, httpKeys("management.tcp", &api.HTTP), httpKeys("management.ssl", &api.HTTPS),
		httpKeys("management.listener.server", &api.HTTP, &api.HTTPS),
		httpKeys("prometheus.tcp", &metrics.HTTP), httpKeys("prometheus.ssl", &metrics.HTTPS))...)
}

// httpKeys returns the keys that tune HTTP listeners. Each key sets all of the listeners.
func httpKeys(prefix string, listeners ...*mgmt.ListenerSettings) []key {
	each := func(name string, field func(*mgmt.ListenerSettings) setter) key {
		return key{name: prefix + "." + name, set: func(s Setting) (err error) {
			for _, h := range listeners {
				err = field(h)(s)
			}
			return err
		}}
	}
	return []key{
		each("request_timeout", func(h *mgmt.ListenerSettings) setter { return httpTimeout(&h.RequestTimeout) }),
		each("idle_timeout", func(h *mgmt.ListenerSettings) setter { return httpTimeout(&h.IdleTimeout) }),
		each("inactivity_timeout", func(h *mgmt.ListenerSettings) setter { return httpTimeout(&h.InactivityTimeout) }),
		each("max_keepalive", func(h *mgmt.ListenerSettings) setter { return limitOrUnlimited(&h.MaxRequests) }),
		each("compress", func(h *mgmt.ListenerSettings) setter { return boolChoice(&h.NoCompression, "false", "true") }),
	}
}

// httpTimeout accepts milliseconds or infinity.
func httpTimeout(at *time.Duration) setter {
	return func(s Setting) error {
		err := milliseconds(at)(s)
		if err == nil && *at == 0 {
			*at = century
		}
		return err
	}
}

// interceptor enables one of RabbitMQ's incoming message interceptors. The value is its option overwrite.
func interceptor(at *broker.Interceptor) setter {
	return func(s Setting) error {
		err := boolean(&at.Overwrite)(s)
		at.Enabled = err == nil
		return err
	}
}

// linuxOnly skips a setting on other systems.
func linuxOnly(set setter) setter {
	if runtime.GOOS != "linux" {
		return func(Setting) error { return skippedValue("it is supported only on Linux") }
	}
	return set
}

func (o *Options) initialFrameMax(s Setting) error {
	var n uint64
	if frameSize(&n)(s) != nil || n < 4096 || n > maxInitialFrameMax {
		return s.errorf("must be a size from 4096 to %d bytes", maxInitialFrameMax)
	}
	o.Protocol.InitialFrameMax = uint32(n)
	return nil
}

// keyExchangeGroups maps Erlang's names to the groups that Go supports.
var keyExchangeGroups = map[string]tls.CurveID{"x25519": tls.X25519, "secp256r1": tls.CurveP256,
	"secp384r1": tls.CurveP384, "secp521r1": tls.CurveP521, "x25519mlkem768": tls.X25519MLKEM768,
	"secp256r1mlkem768": tls.SecP256r1MLKEM768, "secp384r1mlkem1024": tls.SecP384r1MLKEM1024}

// group appends a key exchange group, and skips one that Go does not support.
func group(at *[]tls.CurveID) setter {
	return func(s Setting) error {
		id, ok := keyExchangeGroups[strings.ToLower(s.Value)]
		if !ok {
			return skippedValue("key exchange group " + s.Value + " is not supported")
		}
		*at = append(*at, id)
		return nil
	}
}

// finishTuning checks the settings that depend on others.
func (l *loader) finishTuning() {
	o := l.options
	const mode = "cluster_partition_handling"
	pauses := o.hasSetting(mode, "pause_if_all_down")
	switch nodes := &o.Cluster.PauseIfAllDown; {
	case pauses && len(*nodes) == 0:
		l.problem(l.origin(mode), mode+" = pause_if_all_down is ignored: no nodes are listed, so the node never pauses",
			"set "+mode+".pause_if_all_down.nodes.1 to a node name")
	case !pauses && len(*nodes) > 0:
		*nodes = nil
		l.warn("%s.pause_if_all_down.nodes is ignored: it requires %s = pause_if_all_down", mode, mode)
	}
	l.checkLimitsApply(".supported_groups.", "key exchange group", func(name string) bool {
		return keyExchangeGroups[strings.ToLower(name)] != 0
	}, "")
	isSuite := func(name string) bool { return cipher(new([]uint16))(Setting{Value: name}) == nil }
	for _, prefix := range []string{"definitions.tls", "log.syslog", "auth_"} {
		l.checkLimitsApply(".ciphers.", "cipher suite", isSuite, prefix)
	}
}

// checkLimitsApply reports each list below prefix, such as PREFIX.ciphers.N, of which no element is
// supported. Such a list is empty, and so would allow all defaults.
func (l *loader) checkLimitsApply(list, what string, supported func(string) bool, prefix string) {
	usable := map[string]bool{}
	var first []Setting
	for _, s := range l.options.Settings {
		if owner, _, found := strings.Cut(s.Key, list); found && strings.HasPrefix(s.Key, prefix) {
			if _, seen := usable[owner]; !seen {
				first = append(first, Setting{Key: owner, Origin: s.Origin})
			}
			usable[owner] = usable[owner] || supported(s.Value)
		}
	}
	for _, s := range first {
		if !usable[s.Key] {
			l.unprotected(scopeOf(s.Key+list), s.Origin, s.Key+strings.TrimSuffix(list, ".")+" is ignored: no listed "+
				what+" is supported", "list a supported "+what)
		}
	}
}
