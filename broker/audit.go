package broker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/leveretmq/leveret/broker/meta"
)

// The audit log records changes to users, permissions, policies, parameters and virtual hosts. Its
// lines come from meta.State.OnChange and not from the commands, so a new command cannot omit them.
// Only the node that makes a change logs it, and only once the change is committed.
//
// Where RabbitMQ logs a change, the line has its wording, because tools search for it.

// auditLines collects the log lines of one topology change.
type auditLines []string

// record adds the lines for a changed definition. old is nil for a new definition, and now is nil
// for a deleted one. Queues, exchanges and bindings have no lines, because applications change them
// all the time.
func (a *auditLines) record(old, now any) {
	d, deleted := now, now == nil
	if deleted {
		d = old
	}
	switch d.(type) {
	case *meta.Queue, *meta.Exchange, *meta.Binding:
		return
	}
	if reflect.DeepEqual(old, now) {
		return
	}
	switch d := d.(type) {
	case *meta.User:
		was, _ := old.(*meta.User)
		a.user(was, d, deleted)
	case *meta.VHost:
		was, _ := old.(*meta.VHost)
		a.vhost(was, d, deleted)
	case *meta.Permission:
		if deleted {
			a.add("Successfully cleared permissions for user '%s' in virtual host '%s'", d.User, d.VHost)
		} else {
			a.add("Successfully set permissions for user '%s' in virtual host '%s' to '%s', '%s', '%s'",
				d.User, d.VHost, d.Configure, d.Write, d.Read)
		}
	case *meta.TopicPermission:
		if deleted {
			a.add("Successfully cleared topic permissions on exchange '%s' for user '%s' in virtual host '%s'",
				d.Exchange, d.User, d.VHost)
		} else {
			a.add("Successfully set topic permissions on exchange '%s' for user '%s' in virtual host '%s' to '%s', '%s'",
				d.Exchange, d.User, d.VHost, d.Write, d.Read)
		}
	case *meta.Policy:
		a.policy(d, deleted)
	case *meta.Parameter: // values are never logged, because any part of them may be a secret
		a.add("Successfully %s parameter '%s' of component '%s' in virtual host '%s'",
			setOrCleared(deleted), d.Name, d.Component, d.VHost)
	case *meta.GlobalParameter:
		a.add("Successfully %s global parameter '%s'", setOrCleared(deleted), d.Name)
	}
}

// add adds a line. It escapes the arguments that are strings, and formats the others unchanged.
func (a *auditLines) add(format string, args ...any) {
	for i, arg := range args {
		if text, ok := arg.(string); ok {
			args[i] = EscapeForLog(text)
		}
	}
	*a = append(*a, fmt.Sprintf(format, args...))
}

func setOrCleared(deleted bool) string {
	if deleted {
		return "cleared"
	}
	return "set"
}

func (a *auditLines) user(was, d *meta.User, deleted bool) {
	switch {
	case deleted:
		a.add("Deleted user '%s'", d.Name)
		return
	case was == nil:
		a.add("Created user '%s'", d.Name)
		was = &meta.User{}
	case was.PasswordHash != "" && d.PasswordHash == "":
		a.add("Clearing password for user '%s'", d.Name)
	case was.PasswordHash != d.PasswordHash, was.Algorithm != d.Algorithm && d.PasswordHash != "":
		a.add("Successfully changed password for user '%s'", d.Name)
	}
	if !slices.Equal(was.Tags, d.Tags) {
		a.add("Successfully set user tags for user '%s' to [%s]", d.Name, strings.Join(d.Tags, ","))
	}
	a.limits("user", d.Name, was.Limits, d.Limits)
}

func (a *auditLines) vhost(was, d *meta.VHost, deleted bool) {
	switch {
	case deleted:
		a.add("Deleting vhost '%s'", d.Name)
		return
	case was == nil && d.Description == "" && len(d.Tags) == 0:
		a.add("Adding vhost '%s' without a description", d.Name)
	case was == nil:
		a.add("Adding vhost '%s' (description: '%s', tags: [%s])", d.Name, d.Description, strings.Join(d.Tags, ","))
	}
	if was == nil {
		was = &meta.VHost{Description: d.Description, Tags: d.Tags}
	}
	if was.Description != d.Description {
		a.add("Successfully set the description of virtual host '%s' to '%s'", d.Name, d.Description)
	}
	if !slices.Equal(was.Tags, d.Tags) {
		a.add("Successfully set tags for virtual host '%s' to [%s]", d.Name, strings.Join(d.Tags, ","))
	}
	if was.DefaultQueueType != d.DefaultQueueType {
		a.add("Successfully set the default queue type of virtual host '%s' to '%s'", d.Name, d.DefaultQueueType)
	}
	a.vhostFlag("tracing", d.Name, was.Tracing, d.Tracing)
	a.vhostFlag("deletion protection", d.Name, was.Protected, d.Protected)
	a.vhostFlag("delayed messages", d.Name, was.Delayed, d.Delayed)
	a.limits("virtual host", d.Name, was.Limits, d.Limits)
}

func (a *auditLines) vhostFlag(flag, vhost string, was, now bool) {
	switch {
	case now && !was:
		a.add("Enabling %s for vhost '%s'", flag, vhost)
	case was && !now:
		a.add("Disabling %s for vhost '%s'", flag, vhost)
	}
}

func (a *auditLines) limits(kind, name string, was, now meta.Limits) {
	for _, limit := range slices.Sorted(maps.Keys(was)) {
		if _, kept := now[limit]; !kept {
			a.add("Successfully cleared limit '%s' for %s '%s'", limit, kind, name)
		}
	}
	for _, limit := range slices.Sorted(maps.Keys(now)) {
		if before, had := was[limit]; !had || before != now[limit] {
			a.add("Successfully set limit '%s' for %s '%s' to %d", limit, kind, name, now[limit])
		}
	}
}

func (a *auditLines) policy(d *meta.Policy, deleted bool) {
	kind := "policy"
	if d.Operator {
		kind = "operator policy"
	}
	if deleted {
		a.add("Successfully cleared %s '%s' in virtual host '%s'", kind, d.Name, d.VHost)
		return
	}
	var definition bytes.Buffer
	_ = json.Compact(&definition, d.Definition) // the definition has been validated
	a.add("Successfully set %s '%s' matching %s names in virtual host '%s' using pattern '%s' (priority: %d, definition: %s)",
		kind, d.Name, d.ApplyTo, d.VHost, d.Pattern, d.Priority, []byte(escape(definition.String(), "'")))
}

// maxLoggedBytes limits each name, pattern or definition in a log line.
const maxLoggedBytes = 4096

// EscapeForLog prepares text that a user has chosen for a log line. It replaces quotes and
// unprintable characters by \xNN, so that the text can end neither its quotes nor the line.
func EscapeForLog(text string) string { return escape(text, `'"`) }

// EscapeErrorForLog is EscapeForLog for the text of an error, which keeps the single quotes around its names.
func EscapeErrorForLog(text string) string { return escape(text, `"`) }

func escape(text, quotes string) string {
	var out strings.Builder
	for i := 0; i < len(text); {
		if i >= maxLoggedBytes {
			return out.String() + "..."
		}
		r, size := utf8.DecodeRuneInString(text[i:])
		if r != utf8.RuneError && unicode.IsPrint(r) && !strings.ContainsRune(quotes, r) {
			out.WriteRune(r)
		} else {
			for _, c := range []byte(text[i : i+size]) {
				fmt.Fprintf(&out, `\x%02x`, c)
			}
		}
		i += size
	}
	return out.String()
}
