package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/spelling"
)

// mainPlugins are the plugins that help texts list. The short name of each also stands for its companion.
var mainPlugins = []struct{ name, companion, purpose string }{
	{KafkaPlugin, "", "Kafka protocol, on port 9092"},
	{MQTTPlugin, "", "MQTT, on port 1883"},
	{STOMPPlugin, "", "STOMP, on port 61613"},
	{StreamPlugin, StreamManagementPlugin, "RabbitMQ stream protocol, on port 5552"},
	{WebMQTTPlugin, "", "MQTT over WebSocket, on port 15675; also enables mqtt"},
	{WebSTOMPPlugin, "", "STOMP over WebSocket, on port 15674; also enables stomp"},
	{ShovelPlugin, "rabbitmq_shovel_management", "shovels, which move messages between queues or brokers"},
	{FederationPlugin, "rabbitmq_federation_management", "federated exchanges and queues"},
	{"rabbitmq_event_exchange", "", "broker events in the exchange amq.rabbitmq.event"},
	{PrometheusPlugin, "", "Prometheus metrics for other hosts, on port 15692"},
}

// PluginTable returns the short names of the main plugins and their purposes, one per line.
func PluginTable() string {
	var lines []string
	for _, p := range mainPlugins {
		lines = append(lines, fmt.Sprintf("  %-15s %s", shortPluginName(p.name), p.purpose))
	}
	return strings.Join(lines, "\n")
}

// PluginChoices returns the short names of the main plugins, separated by commas.
func PluginChoices() string {
	var names []string
	for _, p := range mainPlugins {
		names = append(names, shortPluginName(p.name))
	}
	return strings.Join(names, ", ")
}

// KnownPlugins returns the sorted full names of Leveret's and RabbitMQ's plugins.
func KnownPlugins() []string {
	all := slices.Concat(BuiltInPlugins, ConfigurablePlugins)
	for _, k := range ignoredPlugins() {
		all = append(all, k.name)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func shortPluginName(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(strings.ReplaceAll(name, "_", "-"), "rabbitmq-"), "leveret-")
}

// FullPluginName returns the full name for a short one, and any other name unchanged.
func FullPluginName(name string) string {
	for _, full := range KnownPlugins() {
		if shortPluginName(full) == strings.ReplaceAll(name, "_", "-") {
			return full
		}
	}
	return name
}

// ResolvePlugins returns the full names for comma-separated lists of names, without duplicates. It keeps unknown names.
func ResolvePlugins(lists ...string) (all []string) {
	for name := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		full := FullPluginName(name)
		all = union(all, full)
		for _, p := range mainPlugins {
			if p.name == full && name != full && p.companion != "" {
				all = union(all, p.companion)
			}
		}
	}
	return all
}

// nearestPlugin returns the short name that an unknown name resembles, or "".
func nearestPlugin(name string) (best string) {
	name = shortPluginName(strings.ToLower(name))
	limit := min(2, len(name)/2)
	for _, full := range KnownPlugins() {
		if d := spelling.Distance(name, shortPluginName(full), limit); d <= limit {
			best, limit = shortPluginName(full), d-1
		}
	}
	return best
}

// CheckPluginName returns an error with a suggestion unless name is one of KnownPlugins.
func CheckPluginName(name string) error {
	if slices.Contains(KnownPlugins(), name) {
		return nil
	}
	if near := nearestPlugin(name); near != "" {
		return fmt.Errorf("unknown plugin %q; did you mean %s?", name, near)
	}
	return fmt.Errorf("unknown plugin %q; choose from %s", name, PluginChoices())
}

// union returns list, followed by the names that it lacks.
func union(list []string, names ...string) []string {
	for _, name := range names {
		if !slices.Contains(list, name) {
			list = append(slices.Clip(list), name)
		}
	}
	return list
}

// filter returns the names that keep accepts.
func filter(names []string, keep func(string) bool) (kept []string) {
	for _, name := range names {
		if keep(name) {
			kept = append(kept, name)
		}
	}
	return kept
}

// without returns the names that others lacks.
func without(names, others []string) []string {
	return filter(names, func(name string) bool { return !slices.Contains(others, name) })
}
