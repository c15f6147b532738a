package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

func synopsis(name string) string { return heading("Usage") + "  " + name + " [options] subcommand\n" }

// heading underlines a title.
func heading(title string) string { return title + "\n" + strings.Repeat("=", len(title)) + "\n" }

// usage returns the text for --help.
func usage(program string) string {
	var b strings.Builder
	b.WriteString(synopsis(program) + "\n" + heading("Options"))
	for _, o := range slices.Concat(options, sharedOptions) {
		name := "--" + o.name
		if o.value != "" {
			name += "=" + o.value
		}
		if o.letter != "" {
			name += ", -" + strings.TrimRight(o.letter+" "+o.value, " ")
		}
		short := o.help
		if v := cmp.Or(defaults[o.key], map[string]string{"depth": "1"}[o.key]); v != "" && o.value != "" {
			short += " [" + v + "]"
		}
		fmt.Fprintf(&b, "  %-38s %s\n", name, short)
	}
	return b.String() + "\n" + heading("Example") + "  " + program + " declare queue name=orders durable=true\n" +
		"\n" + heading("More Help") + "  " + program + " help subcommands   list the subcommands\n" +
		"  " + program + " help config        describe the configuration file\n"
}

// help prints the usage or a help topic.
func (r *run) help() error {
	switch {
	case len(r.args) == 0:
		return r.print(usage(r.name))
	case len(r.args) > 1:
		return usageError("Exactly one argument required")
	case r.args[0] == "subcommands":
		return r.print(subcommands(r.name))
	case r.args[0] == "config":
		return r.print(configHelp)
	}
	return usageError("help topic must be one of:\n  subcommands\n  config")
}

// subcommands returns the help topic that lists the subcommands and their arguments.
func subcommands(program string) string {
	var b strings.Builder
	b.WriteString(synopsis(program) + "\n" + heading("Display"))
	for _, l := range listable {
		b.WriteString("  list " + l.name + " [<column>...]\n")
	}
	for _, l := range showable {
		b.WriteString("  show " + l.name + " [<column>...]\n")
	}
	b.WriteString("\n" + heading("Object Manipulation"))
	for _, v := range []struct {
		verb      string
		resources []resource
	}{{"declare", declarable}, {"delete", deletable}, {"close", closable}, {"purge", purgeable}} {
		for i := range v.resources {
			b.WriteString("  " + v.verb + " " + v.resources[i].synopsis() + "\n")
		}
	}
	b.WriteString("\n" + heading("Broker Definitions") + "  export <file>\n  import <file>\n")
	b.WriteString("\n" + heading("Publishing and Consuming"))
	b.WriteString("  " + publishResource.synopsis() + "\n  " + getResource.synopsis() + "\n")
	return b.String() + `
Without payload, publish reads the payload from standard input. With
payload_file, get writes the payload of one message to that file instead of
printing it. Select the virtual host with --vhost, except for subcommands that
take a vhost=... argument.

The syntax of RabbitMQ 4's rabbitmqadmin also works, for example
"declare queue --name q", "queues list" and "health_check local_alarms".
`
}

// synopsis returns the name and the arguments of a resource.
func (t *resource) synopsis() string {
	words := []string{t.name}
	for _, arg := range t.required {
		words = append(words, strings.ReplaceAll(arg, "|", "=... OR ")+"=...")
	}
	if len(t.optional) == 0 {
		return strings.Join(words, " ")
	}
	return strings.Join(words, " ") + " [" + strings.Join(t.optional, "=... ") + "=...]"
}

const configHelp = `The configuration file is ~/.rabbitmqadmin.conf, unless --config names another.
Each section describes one node. Select a section with --node:

  [default]
  hostname = localhost
  port = 15672

  [shop]
  hostname = broker.example
  port = 15671
  username = alice
  password = secret
  vhost = shop
  ssl = True
  ssl_ca_cert_file = /etc/ssl/broker-ca.pem

Settings are named like the options, with _ instead of -. The exceptions are:

  hostname         the same as --host
  verbose = False  the same as --quiet
  declare_vhost    the virtual host for every subcommand except list

All sections inherit from a section named DEFAULT. Write %% for a literal %, and
%(NAME)s for the value of another setting. Options override the file.
`

// completion returns a bash completion script.
func completion() string {
	var b strings.Builder
	b.WriteString("_" + Program + `() {
    local word=${COMP_WORDS[COMP_CWORD]} choice
    COMPREPLY=()
    case ${COMP_WORDS[COMP_CWORD-1]} in
`)
	choice := func(when, words string) { fmt.Fprintf(&b, "    %s) choice='%s' ;;\n", when, words) }
	choice("list", names(listable, func(l listing) string { return l.name }))
	choice("show", names(showable, func(l listing) string { return l.name }))
	choice("declare", names(declarable, func(t resource) string { return t.name }))
	choice("delete", names(deletable, func(t resource) string { return t.name }))
	choice("close", names(closable, func(t resource) string { return t.name }))
	choice("purge", names(purgeable, func(t resource) string { return t.name }))
	choice("help", "subcommands config")
	choice("-f|--format", names(formats, func(f format) string { return f.name }))
	b.WriteString("    import|export|-c|--config) COMPREPLY=($(compgen -f -- \"$word\")); return ;;\n")
	b.WriteString("    -V|--vhost) choice=$(" + Program + " -q -f bash list vhosts 2>/dev/null) ;;\n")
	b.WriteString("    -u|--username) choice=$(" + Program + " -q -f bash list users 2>/dev/null) ;;\n")
	choice("*", names(verbs, func(v verb) string { return v.name })+" "+names(options,
		func(o option) string { return "--" + o.name }))
	b.WriteString("    esac\n    COMPREPLY=($(compgen -W \"$choice\" -- \"$word\"))\n}\ncomplete -F _" + Program +
		" " + Program + "\n")
	return b.String()
}

// names returns the names of all elements, separated by spaces.
func names[T any](all []T, name func(T) string) string {
	words := make([]string, len(all))
	for i, one := range all {
		words[i] = name(one)
	}
	return strings.Join(words, " ")
}
