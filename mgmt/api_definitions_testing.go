package mgmt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
)

// An import with for_test=true takes the definitions of a real broker as they are, for servertest and the packages in
// deploy/python and deploy/node.

// definitionEntry is a user, a queue or another item of a section.
type definitionEntry map[string]json.RawMessage

func (e definitionEntry) text(field string) (s string) {
	_ = json.Unmarshal(e[field], &s) // the import reports other types
	return s
}

func (e definitionEntry) set(field, value string) definitionEntry {
	e[field], _ = json.Marshal(value)
	return e
}

// contentSections have what an application declares, and accessSections who may use it.
var (
	contentSections = []string{"queues", "exchanges", "bindings", "policies", "parameters"} // read-only
	accessSections  = []string{"permissions", "topic_permissions"}                          // read-only
)

// adaptForTest returns definitions for the whole broker. They leave user, if not empty, unchanged and with all
// permissions, so that the test keeps its access. If into is not empty, they are a copy of the file's virtual host
// under that name.
func adaptForTest(raw json.RawMessage, user, into string) (json.RawMessage, error) {
	var sections definitionEntry
	lists := map[string][]definitionEntry{}
	if json.Unmarshal(raw, &sections) != nil || sections == nil {
		return raw, nil // the import reports invalid JSON, here and below
	}
	for _, name := range slices.Concat(contentSections, accessSections, []string{"users", "vhosts"}) {
		var entries []definitionEntry
		if sections[name] != nil && json.Unmarshal(sections[name], &entries) != nil ||
			slices.ContainsFunc(entries, func(e definitionEntry) bool { return e == nil }) {
			return raw, nil
		}
		lists[name] = entries
	}
	keep := func(section, field string, wanted func(string) bool) {
		lists[section] = slices.DeleteFunc(lists[section],
			func(e definitionEntry) bool { return !wanted(e.text(field)) })
	}
	isOtherUser := func(name string) bool { return user == "" || name != user }
	keep("users", "name", isOtherUser)
	for _, section := range accessSections {
		keep(section, "user", isOtherUser)
	}
	target := cmp.Or(into, "/")
	source, err := onlyVHost(lists)
	if into == "" && !isOneVHostExport(lists) {
		source = ""
	} else if err != nil {
		return nil, err
	}
	if fields := takeVHostFields(sections); len(fields) > 0 && len(lists["vhosts"]) == 0 {
		lists["vhosts"] = []definitionEntry{fields.set("name", cmp.Or(source, target))}
	}
	if into != "" {
		delete(sections, "global_parameters")
		keep("vhosts", "name", func(name string) bool { return name == source })
		for _, section := range accessSections {
			keep(section, "vhost", func(name string) bool { return name == source || name == "" })
		}
	}
	if source != "" {
		for _, e := range lists["vhosts"] { // the test deletes its copy
			e.set("name", target)["protected_from_deletion"] = json.RawMessage("false")
		}
	}
	for _, section := range slices.Concat(contentSections, accessSections) {
		for _, e := range lists[section] {
			if name := e.text("vhost"); name == "" || name == source {
				e.set("vhost", target)
			}
		}
	}
	for _, e := range lists["vhosts"] {
		if user != "" {
			lists["permissions"] = append(lists["permissions"], definitionEntry{}.set("user", user).
				set("vhost", e.text("name")).set("configure", ".*").set("write", ".*").set("read", ".*"))
		}
	}
	for name, entries := range lists {
		if delete(sections, name); len(entries) > 0 {
			sections[name], _ = json.Marshal(entries) // these were JSON before
		}
	}
	return json.Marshal(sections)
}

// takeVHostFields removes the fields that RabbitMQ's export of one virtual host has beside its sections.
func takeVHostFields(sections definitionEntry) definitionEntry {
	e := definitionEntry{}
	for _, field := range []string{"description", "metadata"} {
		if sections[field] != nil {
			e[field] = sections[field]
			delete(sections, field)
		}
	}
	return e
}

// isOneVHostExport reports whether the file names a virtual host at most in its policies and parameters.
func isOneVHostExport(lists map[string][]definitionEntry) bool {
	declared := slices.Concat(lists["queues"], lists["exchanges"], lists["bindings"])
	return len(lists["vhosts"]) == 0 && len(declared) > 0 &&
		!slices.ContainsFunc(declared, func(e definitionEntry) bool { return e.text("vhost") != "" })
}

// onlyVHost returns the virtual host that has the file's contents, or else its permissions, or else the one that the
// file lists.
func onlyVHost(lists map[string][]definitionEntry) (string, error) {
	for _, sections := range [][]string{contentSections, accessSections, {"vhosts"}} {
		found := map[string]bool{}
		for _, section := range sections {
			for _, e := range lists[section] {
				if section != "vhosts" {
					found[e.text("vhost")] = true
				} else if name := e.text("name"); name != "/" { // every broker exports that one
					found[name] = true
				}
			}
		}
		delete(found, "")
		if names := slices.Sorted(maps.Keys(found)); len(names) == 1 {
			return names[0], nil
		} else if len(names) > 1 {
			return "", badRequest(fmt.Sprintf("the definitions use the virtual hosts %q, which one copy cannot hold; "+
				"give the test its own broker, and use these virtual hosts by name", names))
		}
	}
	return "/", nil
}

// importForTest fails if a definition is skipped, because the test would then not test what its author thinks.
func (c *request) importForTest(raw json.RawMessage) error {
	if err := cmp.Or(c.checkTestingMode(), c.checkVHost()); err != nil {
		return err
	} else if len(c.query) > 1 {
		return badField("for_test", "cannot be combined with other parameters")
	}
	user := c.user.Name()
	if c.user.IsExternal() || c.user.IsOperator() { // its access does not depend on stored permissions
		user = ""
	}
	raw, err := adaptForTest(raw, user, c.vhost())
	if err = cmp.Or(err, c.checkImport("", raw)); err != nil {
		return err
	}
	report, err := c.broker().ImportWith(c.importContext(), raw, broker.ImportOptions{})
	if c.refreshLinks(); err != nil {
		return c.respondImport(err)
	}
	var skipped []string
	for _, w := range report.Warnings {
		if w.Skipped {
			skipped = append(skipped, w.String())
		}
	}
	if len(skipped) > 0 {
		return badRequest("definitions were skipped: " + strings.Join(skipped, "; "))
	}
	return c.respondImportReport(report, true)
}
