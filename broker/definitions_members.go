package broker

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/spelling"
)

// An import ignores unknown members, because the exports of other brokers and versions have some. It reports those that
// are nearly a known member, since the definition then gets a default that its author did not want.

// sectionMembers lists the members that an import reads from the items of each section.
var sectionMembers = map[string][]string{
	"vhosts": {"name", "description", "tags", "default_queue_type", "tracing", "protected_from_deletion",
		"delayed_default_exchange", "metadata"},
	"users":             {"name", "password", "password_hash", "hashing_algorithm", "tags", "limits"},
	"permissions":       {"user", "vhost", "configure", "write", "read"},
	"topic_permissions": {"user", "vhost", "exchange", "write", "read"},
	"parameters":        {"name", "vhost", "component", "value", "paused"},
	"global_parameters": {"name", "value"},
	"policies":          append([]string{"name", "vhost"}, policyMembers...),
	"exchanges":         {"name", "vhost", "type", "durable", "auto_delete", "internal", "arguments"},
	"queues":            {"name", "vhost", "type", "durable", "auto_delete", "arguments"},
	"bindings":          {"source", "vhost", "destination", "destination_type", "routing_key", "arguments"},
}

// policyMembers are the only members whose case matters, because readPolicy does not decode into a struct.
var policyMembers = []string{"pattern", "definition", "apply-to", "priority"}

// skipMisspelled reports the members of an item that are near misses of known ones.
func (i *importer) skipMisspelled(section string, item json.RawMessage) {
	fields, _ := decodeObject(item)
	text := func(member string) string { s, _ := fields[member].(string); return s }
	check := func(prefix string, object any, known []string) {
		members, _ := object.(map[string]any)
		for _, member := range slices.Sorted(maps.Keys(members)) {
			if meant := intendedMember(member, known); meant != "" {
				name := cmp.Or(text("name"), text("user"), text("source")+" -> "+text("destination"))
				i.skip(section, cmp.Or(i.onlyVHost, text("vhost")), name, "unknown member %.64q is ignored; did you mean %q?",
					prefix+member, prefix+meant)
			}
		}
	}
	check("", fields, sectionMembers[section])
	if section == "vhosts" {
		check("metadata.", fields["metadata"], sectionMembers[section])
	} else if c := text("component"); section == "parameters" && (c == componentPolicy || c == componentOperatorPolicy) {
		check("value.", fields["value"], policyMembers)
	}
}

// intendedMember returns the known member of which member is a near miss, or "".
func intendedMember(member string, known []string) string {
	lower := strings.ToLower(member)
	if slices.Contains(known, member) || slices.Contains(known, lower) && !slices.Contains(policyMembers, lower) {
		return ""
	}
	for _, name := range known {
		limit := 1
		if len(name) > 4 { // two edits would turn "node" into "name"
			limit = 2
		}
		if spelling.Distance(lower, name, limit) <= limit || lower == "args" && name == "arguments" {
			return name
		}
	}
	return ""
}
