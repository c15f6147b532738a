package admin

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/units"
)

// RabbitMQ 4 ships a rewritten rabbitmqadmin. Its global options come first, then a two-word
// subcommand in either order, then the subcommand's options: `-V shop declare queue --name q` or
// `queues declare --name q`. This file translates such a command line to the 3.x syntax.

// v4Kinds maps the v4 resource names to the 3.x names. "" means that the name needs no translation.
var v4Kinds = map[string]string{
	"bindings": "binding", "connections": "connection", "exchanges": "exchange",
	"operator_policies": "operator_policy", "parameters": "parameter",
	"permissions": "permission", "policies": "policy", "queues": "queue", "streams": "queue", "stream": "queue",
	"users": "user", "vhosts": "vhost",
	"vhost_limits": "vhost_limit", "message": "", "messages": "", "definitions": "", "channels": "", "nodes": "",
	"feature_flags": "", "deprecated_features": "", "shovels": "", "shovel": "", "federation": "",
}

// v4LinkCommands maps the v4 subcommands for shovels and federation to 3.x words.
var v4LinkCommands = map[string][]string{
	"list_all shovels":           {"list", "shovels"},
	"list_all_links federation":  {"list", "federation_links"},
	"delete shovel":              {"delete", "parameter", "component=shovel"},
	"delete shovels":             {"delete", "parameter", "component=shovel"},
	"delete_upstream federation": {"delete", "parameter", "component=federation-upstream"},
}

// v4Options maps the v4 global options to their 3.x names, where the two differ.
var v4Options = map[string]string{
	"--hostname": "--host", "--use-tls": "--ssl", "--tls": "--ssl",
}

// parseCommandLine parses either syntax, and returns the options and the 3.x subcommand.
func parseCommandLine(argv []string) (settings, []string, error) {
	given := settings{}
	words, isV4 := given.parseLeading(argv)
	if len(words) < 2 || !isV4 && !isV4Syntax(words) {
		return parseV3(argv)
	}
	verb, kind := words[0], words[1]
	if _, ok := v4Kinds[verb]; ok {
		verb, kind = kind, verb
	}
	words, err := given.translateV4(verb, kind, words[2:])
	return given, words, err
}

// parseLeading parses the options before the subcommand and returns the remaining words. isV4
// reports whether any option exists only in v4. Invalid options are left for parseV3 to report.
func (s settings) parseLeading(argv []string) (words []string, isV4 bool) {
	for len(argv) > 0 && len(argv[0]) > 1 && argv[0][0] == '-' && argv[0] != "--" {
		word := argv[0]
		argv = argv[1:]
		name, _, hasValue := strings.Cut(word, "=")
		switch other := v4Options[name]; {
		case name == "--non-interactive" || name == "-n":
			s["format"], isV4 = "tsv", true
			continue
		case name == "--table-style": // only one style is supported
			if isV4 = true; !hasValue && len(argv) > 0 {
				argv = argv[1:]
			}
			continue
		case other != "":
			word, isV4 = other+word[len(name):], true
		}
		var err error
		if strings.HasPrefix(word, "--") {
			argv, err = s.parseLong(word, argv)
		} else {
			argv, err = s.parseShort(word[1:], argv)
		}
		if err != nil {
			return nil, false
		}
	}
	return argv, isV4
}

// isV4Syntax reports whether a subcommand is written in the v4 syntax.
func isV4Syntax(words []string) bool {
	verb, kind := words[0], words[1]
	_, grouped := v4Kinds[verb]
	_, plural := v4Kinds[kind]
	acts := slices.Contains([]string{"declare", "delete", "close", "purge", "get", "publish"}, verb)
	return grouped || verb == "health_check" || acts && plural ||
		slices.ContainsFunc(words[2:], func(word string) bool {
			name, _, _ := strings.Cut(word, "=")
			_, err := findOption(name)
			return strings.HasPrefix(name, "--") && len(name) > 2 && err != nil // 3.x has no such option
		})
}

// translateV4 converts a v4 subcommand and its options to 3.x words.
func (s settings) translateV4(verb, kind string, options []string) ([]string, error) {
	if verb == "list" {
		more, words, err := parseV3(options) // column names, as in 3.x
		maps.Copy(s, more)
		return append([]string{verb, kind}, words...), err
	}
	if other := map[string]string{"bind": "declare", "unbind": "delete"}[verb]; other != "" {
		verb, kind = other, "bindings"
	}
	given, err := s.parseV4Options(verb+" "+kind, options)
	if err != nil {
		return nil, err
	}
	object := kind
	if other := v4Kinds[kind]; other != "" {
		object = other
	}
	words := []string{verb, object}
	switch linkCommand := v4LinkCommands[verb+" "+kind]; {
	case linkCommand != nil:
		if words = slices.Clone(linkCommand); words[0] == "list" {
			s["vhost"] = "" // these subcommands list all virtual hosts
		}
	case verb == "export" || verb == "import":
		return []string{verb, given["file"]}, nil
	case verb == "publish" || verb == "get":
		words = words[:1]
	case verb == "health_check":
		words = []string{verb, strings.ReplaceAll(kind, "_", "-")}
	case object == "permission" || object == "vhost_limit":
		given["vhost"] = cmp.Or(s["vhost"], defaults["declare_vhost"])
	case object == "user" && verb == "declare" && given["tags"] == "":
		given["tags"] = ""
	case strings.HasPrefix(kind, "stream") && verb == "declare":
		err = given.convertStreamOptions()
	case object == "queue" && verb == "declare":
		given.rename("type", "queue_type")
	case object == "binding" && verb == "delete" && given["routing_key"] != "":
		given.rename("routing_key", "properties_key")
		// the API's encoding of the key
		given["properties_key"] = strings.ReplaceAll(url.QueryEscape(given["properties_key"]), "~", "%7E")
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		words = append(words, name+"="+given[name])
	}
	return words, err
}

// parseV4Options parses a subcommand's options, so that --auto-delete true becomes
// auto_delete=true.
func (s settings) parseV4Options(subcommand string, options []string) (settings, error) {
	given := settings{}
	for len(options) > 0 {
		word := options[0]
		name, value, hasValue := strings.Cut(word, "=")
		key, isOption := strings.CutPrefix(name, "--")
		options = options[1:]
		switch {
		case !isOption:
			return nil, usageError("%s takes only options such as --name, but got %s", subcommand, name)
		case slices.ContainsFunc(sharedOptions, func(o option) bool { return o.name == key }):
			var err error
			if options, err = s.parseLong(word, options); err != nil {
				return nil, err
			}
			continue
		case key == "idempotently":
			s["idempotent"] = yes
			continue
		case !hasValue && len(options) == 0:
			return nil, usageError("%s requires a value", name)
		case !hasValue:
			value, options = options[0], options[1:]
		}
		// irregular names in 3.x
		if key = strings.ReplaceAll(key, "-", "_"); key == "apply_to" || key == "ack_mode" {
			key = map[string]string{"apply_to": "apply-to", "ack_mode": "ackmode"}[key]
		}
		given[key] = value
	}
	return given, nil
}

func (s settings) rename(from, to string) {
	if value, ok := s[from]; ok {
		delete(s, from)
		s[to] = value
	}
}

// convertStreamOptions converts the options of a stream to queue arguments.
func (s settings) convertStreamOptions() error {
	arguments := map[string]any{}
	if given := s["arguments"]; given != "" {
		if err := json.Unmarshal([]byte(given), &arguments); err != nil {
			return usageError("Could not parse JSON of arguments: %v", err)
		}
	}
	if age, ok := s["expiration"]; ok {
		arguments["x-max-age"], _ = units.NormalizeAge(age) // the node refuses an invalid age
	}
	for option, argument := range map[string]string{"max_length_bytes": "x-max-length-bytes",
		"max_segment_length_bytes": "x-stream-max-segment-size-bytes"} {
		if size, ok := s[option]; ok {
			arguments[argument] = json.Number(fmt.Sprint(units.Bytes.Normalize(size)))
		}
		delete(s, option)
	}
	delete(s, "expiration")
	text, err := json.Marshal(arguments)
	if err != nil { // a size is not a valid number
		return usageError("Stream sizes must be numbers of bytes: %v", err)
	}
	s["arguments"], s["queue_type"] = string(text), "stream"
	return nil
}

// healthCheck runs one of the node's health checks, given by its v4 name.
func (r *run) healthCheck() error {
	if len(r.args) == 0 {
		return usageError("Health check not specified; for example: %s health_check local_alarms", r.name)
	}
	path := "/health/checks/" + url.PathEscape(strings.TrimPrefix(r.args[0], "cluster-wide-"))
	for _, word := range r.args[1:] {
		_, value, _ := strings.Cut(word, "=")
		path += "/" + url.PathEscape(value)
	}
	if _, err := r.call(http.MethodGet, path, nil); err != nil {
		return err
	}
	return r.inform("Health check passed")
}
