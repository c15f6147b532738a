package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/quote"
)

// section is a list in a definitions file.
type section struct {
	name, singular string
	keys           []string // the fields that identify an item
}

var sections = []section{
	{"vhosts", "virtual host", []string{"name"}},
	{"users", "user", []string{"name"}},
	{"permissions", "permission", []string{"vhost", "user"}},
	{"topic_permissions", "topic permission", []string{"vhost", "user", "exchange"}},
	{"parameters", "parameter", []string{"vhost", "component", "name"}},
	{"global_parameters", "global parameter", []string{"name"}},
	{"policies", "policy", []string{"vhost", "name"}},
	{"exchanges", "exchange", []string{"vhost", "name"}},
	{"queues", "queue", []string{"vhost", "name"}},
	{"bindings", "binding", []string{"vhost", "source", "destination", "destination_type", "routing_key", "arguments"}},
}

// identity tells a definition from all others. It stays the same when the definition is changed.
type identity [8]byte

// definition is an item of a section.
type definition map[string]any

func (d definition) text(key string) string {
	s, _ := d[key].(string)
	return s
}

func (d definition) arguments() table {
	t, _ := d["arguments"].(map[string]any)
	return t
}

func (s section) identify(d definition) identity {
	values := []any{s.name}
	for _, key := range s.keys {
		if key != "arguments" || len(d.arguments()) > 0 {
			values = append(values, d[key])
		}
	}
	return digest(values...)
}

// definitions is a definitions file, by section.
type definitions map[string][]definition

// UnmarshalJSON implements json.Unmarshaler. It keeps numbers as they are written.
func (d *definitions) UnmarshalJSON(raw []byte) error {
	var file map[string]json.RawMessage
	if err := json.Unmarshal(raw, &file); err != nil {
		return err
	}
	*d = definitions{}
	for _, s := range sections {
		if file[s.name] == nil {
			continue
		}
		var items []definition
		decoder := json.NewDecoder(bytes.NewReader(file[s.name]))
		decoder.UseNumber()
		if err := decoder.Decode(&items); err != nil {
			return err
		}
		(*d)[s.name] = items
	}
	return nil
}

func (d definitions) names(section string) map[string]bool {
	all := map[string]bool{}
	for _, item := range d[section] {
		all[item.text("name")] = true
	}
	return all
}

// summary counts the items of each section.
func (d definitions) summary() string {
	var parts []string
	for _, s := range sections {
		if n := len(d[s.name]); n > 0 {
			parts = append(parts, count(int64(n), s.singular))
		}
	}
	return strings.Join(parts, ", ")
}

// ownGlobals are the global parameters that describe a cluster, and not what its clients need.
var ownGlobals = []string{"cluster_name", "cluster_tags", "internal_cluster_id", "imported_definition_hash_value"}

var linkComponents = []string{"shovel", "federation-upstream", "federation-upstream-set"}

// isInternal reports whether the arguments are those of a queue or exchange that a link has declared for itself.
func isInternal(arguments table) bool { return arguments["x-internal-purpose"] != nil }

// portable returns the definitions that the selection covers and that make sense on another broker, and the link
// parameters that it has skipped.
func (o *options) portable(all definitions) (kept definitions, links []definition) {
	s := &o.selection
	hasAccess := map[string]bool{}
	for _, p := range all["permissions"] {
		hasAccess[p.text("user")] = hasAccess[p.text("user")] || s.hasVHost(p.text("vhost"))
	}
	skipped := map[[3]string]bool{} // kind, virtual host and name of queues and exchanges
	kept = definitions{}
	for _, section := range sections {
		for _, d := range all[section.name] {
			name, vhost := d.text("name"), d.text("vhost")
			keep := s.hasVHost(vhost)
			switch section.name {
			case "vhosts":
				keep = s.hasVHost(name)
			case "users":
				keep = s.VHosts == nil || hasAccess[name]
			case "topic_permissions":
				keep = keep && (s.VHosts == nil || hasAccess[d.text("user")])
			case "global_parameters":
				keep = !slices.Contains(ownGlobals, name) && !strings.HasPrefix(name, recordPrefix)
			case "parameters":
				if keep && !o.withLinks && slices.Contains(linkComponents, d.text("component")) {
					links, keep = append(links, d), false
				}
			case "exchanges":
				keep = keep && !isInternal(d.arguments())
				skipped[[3]string{"exchange", vhost, name}] = !keep
			case "queues":
				q := queueInfo{object: object{vhost, name}, AutoDelete: d["auto_delete"] == true, Arguments: d.arguments()}
				keep = keep && q.whyTemporary() == ""
				skipped[[3]string{"queue", vhost, name}] = !keep
			case "bindings":
				isQueue := d.text("destination_type") == "queue"
				gone, listed := skipped[[3]string{d.text("destination_type"), vhost, d.text("destination")}]
				// RabbitMQ exports the bindings of some queues without the queues.
				keep = keep && !gone && (listed || !isQueue) && !skipped[[3]string{"exchange", vhost, d.text("source")}]
			}
			if keep {
				kept[section.name] = append(kept[section.name], d)
			}
		}
	}
	return kept, links
}

// delta is what one import does.
type delta struct {
	definitions definitions
	seen        []byte // the identities to add to the record
	keptLogin   bool   // the user who is logged in to Leveret exists on RabbitMQ too
}

// newDelta selects the definitions to import. The first import overwrites definitions of the same name, because
// clients need RabbitMQ's passwords and permissions. Later imports add only what neither the record nor Leveret has.
// No import changes the user called login, who might lose access in the middle of the migration.
func newDelta(source, target definitions, recorded map[identity]bool, overwrite bool, login string) delta {
	exists := map[identity]bool{}
	for _, s := range sections {
		for _, d := range target[s.name] {
			exists[s.identify(d)] = true
		}
	}
	vhosts, users := target.names("vhosts"), target.names("users")
	result := delta{definitions: definitions{}}
	for _, s := range sections {
		for _, d := range source[s.name] {
			id := s.identify(d)
			_, inVHost := d["vhost"]
			_, ofUser := d["user"]
			if inVHost && !vhosts[d.text("vhost")] || ofUser && !users[d.text("user")] {
				continue // the virtual host or user was deleted on Leveret
			}
			if !recorded[id] {
				result.seen = append(result.seen, id[:]...)
			}
			switch {
			case !overwrite && (recorded[id] || exists[id]):
				continue
			case s.name == "users" && d.text("name") == login && exists[id]:
				result.keptLogin = true
				continue
			case s.name == "users":
				users[d.text("name")] = true
			case s.name == "vhosts":
				vhosts[d.text("name")] = true
			}
			result.definitions[s.name] = append(result.definitions[s.name], d)
		}
	}
	return result
}

// importDefinitions imports what Leveret lacks, or only reports it in a dry run.
func (m *migration) importDefinitions(ctx context.Context, source definitions) error {
	var target definitions
	if err := m.leveret.get(ctx, "definitions", &target); err != nil {
		return err
	}
	source, links := m.portable(source)
	m.warnAbout(source, links)
	login := m.leveret.node.User()
	d := newDelta(source, target, m.record.identities(), m.reimport || m.record.Imported == nil, login)
	if d.keptLogin {
		m.out.warn("user %q keeps the password and tags that it has on Leveret, because --uri logs in with it; if "+
			"clients use RabbitMQ's password, set it with: leveret ctl change_password %s", login, quote.Operand(login))
	}
	if len(d.definitions) > 0 {
		if err := m.upload(ctx, d.definitions); err != nil {
			return fmt.Errorf("cannot import the definitions: %w", err)
		}
	}
	m.reimport = false
	if m.dryRun || d.seen == nil && m.record.Selection.flags() == m.selection.flags() {
		return nil
	}
	// The record is written last. If the command stops before, the next run repeats the import.
	r := record{Selection: m.selection, Imported: slices.Concat(m.record.Imported, d.seen)}
	if err := m.leveret.putRecord(ctx, m.id, r); err != nil {
		return err
	}
	m.record = r
	return nil
}

// warnAbout reports what the migration leaves on RabbitMQ.
func (m *migration) warnAbout(source definitions, links []definition) {
	for _, d := range links {
		m.out.warn("%s %v is not imported, because it would run on both brokers; to move it, run the command with "+
			"--with-links --until imported, and delete it on RabbitMQ", d.text("component"),
			object{d.text("vhost"), d.text("name")})
	}
	for _, d := range source["exchanges"] {
		if d.text("type") == "x-delayed-message" {
			m.out.warn("exchange %v keeps its delayed messages on RabbitMQ until they are due, so --finish "+
				"fails until then", object{d.text("vhost"), d.text("name")})
		}
	}
}

// plannedItem is an entry in Leveret's plan of an import.
type plannedItem struct {
	object
	Kind, Text string
	Changes    []struct{ Field string }
}

func (p plannedItem) describe() string {
	if p.VHost == "" {
		return fmt.Sprintf("%s %q", strings.ReplaceAll(p.Kind, "_", " "), p.Name)
	}
	return fmt.Sprintf("%s %v", strings.ReplaceAll(p.Kind, "_", " "), p.object)
}

// upload shows the warnings and changes of an import, and then carries it out unless this is a dry run.
func (m *migration) upload(ctx context.Context, d definitions) error {
	var plan struct{ Changed, Unknown []plannedItem }
	if err := m.leveret.call(ctx, http.MethodPost, "definitions?dry_run=true", d, &plan); err != nil {
		return err
	}
	for _, item := range plan.Unknown {
		m.out.warn("%s: %s", item.describe(), item.Text)
	}
	for _, item := range plan.Changed {
		var fields []string // without their values, which may be passwords
		for _, c := range item.Changes {
			fields = append(fields, c.Field)
		}
		if fields != nil {
			m.out.warn("%s exists on Leveret, and the import replaces its %s", item.describe(), strings.Join(fields, ", "))
		}
	}
	if m.dryRun {
		m.out.line("Would import %s.", d.summary())
		return nil
	}
	if err := m.leveret.call(ctx, http.MethodPost, "definitions", d, nil); err != nil {
		return err
	}
	m.out.line("Imported %s.", d.summary())
	return nil
}
