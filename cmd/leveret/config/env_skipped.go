package config

import (
	"fmt"
	"slices"
	"strings"
)

// skippedVariable is a variable of rabbitmq-env.conf whose value is unknown.
type skippedVariable struct {
	name string // without the prefix RABBITMQ_
	shellVariable
}

// anyVariable is the name of a skippedVariable if even its name is unknown.
const anyVariable = "*"

// checkSkippedVariables keeps closed what the skipped lines of rabbitmq-env.conf were meant to protect.
func (l *loader) checkSkippedVariables() {
	const fix = "assign a literal value without a condition, or set the variable in the environment"
	for _, v := range l.skipped {
		cause := v.name + " is ignored: only a shell can compute its value"
		key, isThis := "", func(o variable) bool { return o.name == v.name }
		if rest, ok := strings.CutPrefix(v.name, keyVariablePrefix); ok && !slices.Contains(l.expanded, v.name) {
			key = keyOfVariable(rest)
		} else if n := slices.IndexFunc(overridingVariables, isThis); n >= 0 {
			key = overridingVariables[n].key
		}
		var protects scope
		switch {
		case v.name == anyVariable:
			l.unprotected(allListeners, v.origin, "the line is ignored: it can set any variable, and only a shell can run it",
				"replace the line with NAME=VALUE assignments, or with `. FILE` and a literal path")
		case slices.Contains(argumentVariables, v.name):
			l.checkUnreadArguments(v.origin, cause, fix, v.source)
		case key == "default_user" || key == "default_pass" || v.name == "DEFAULT_USER_FILE" ||
			v.name == "DEFAULT_PASS_FILE": // a first start would store guest's password, for later starts too
			l.fail(fmt.Errorf("%s: %s; %s", v.origin, cause, fix))
		case v.name == "CONFIG_FILE" || v.name == "CONFIG_FILES" || v.name == "ADVANCED_CONFIG_FILE":
			protects = allListeners
		case v.name == "NODE_IP_ADDRESS" && (l.isSet(variableListener) || !l.hasKeyWithPrefix("listeners.tcp")),
			v.name == "SSL_CERTFILE": // it also closes the plain port
			protects = amqpListeners
		case v.name == "MANAGEMENT_SSL_CERTFILE":
			protects = managementPorts
		case restrictsAccess(key):
			protects = scopeOf(key)
		}
		if protects != "" {
			l.unprotected(protects, v.origin, cause, fix)
		}
	}
}

// restrictsAccess reports whether a key of rabbitmq.conf can decide who connects, or how.
func restrictsAccess(key string) bool {
	words := splitKey(key)
	return strings.HasPrefix(key, "auth_") || strings.HasPrefix(key, "cluster_formation.") ||
		slices.ContainsFunc(words, func(word string) bool {
			return isAccessTerm(word) || slices.Contains(accessKeys, word) ||
				slices.Contains([]string{"ssl", "tls", "ip", "interface", "listen", "seeds", "trust_store"}, word)
		})
}

// isAccessTerm reports whether a word is one of accessTerms, in any application.
func isAccessTerm(word string) bool {
	for _, prefix := range applications {
		if terms, _ := accessTerms(prefix); slices.Contains(terms, word) {
			return true
		}
	}
	return false
}

// checkUnreadArguments keeps closed what is protected by Erlang arguments that the node does not read.
func (l *loader) checkUnreadArguments(origin, cause, fix, text string) {
	words := strings.FieldsFunc(text, func(r rune) bool { return r == '-' || invalidKeyRune(r) })
	has := func(word string) bool { return slices.Contains(words, word) }
	plainTCP := (has("inet_tcp") || has("inet6_tcp")) && !has("inet_tls") && !has("inet6_tls")
	if has("proto_dist") && !plainTCP && l.options.Peers.TLS.CertFile == "" {
		l.unprotected(interNodePort, origin, cause+", and it has -proto_dist", clusterTLSFix)
	}
	if has(kernelInterface) && !l.isSet(interfaceKey) && l.options.Cluster.Listen == "" {
		l.unprotected(interNodePort, origin, cause+", and it has "+kernelInterface, "set "+interfaceKey)
	}
	if has("rabbitmq_trust_store") {
		l.unprotected(sharedTLS, origin, cause+", and it has -rabbitmq_trust_store", trustStoreFix)
	}
	if n := slices.IndexFunc(words, isAccessTerm); n >= 0 {
		l.unprotected(allListeners, origin, cause+", and it has "+words[n], fix)
	}
}
