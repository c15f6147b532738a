package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/login"
)

// ldapKeys returns the keys of the LDAP backend.
func ldapKeys(l *login.LDAP) []key {
	p := "auth_ldap."
	all := []key{
		{name: p + "servers.$n", set: stringList(&l.Servers)},
		{name: p + "servers", set: emptyList(&l.Servers)},
		{name: p + "port", set: port(&l.Port)},
		{name: p + "user_dn_pattern", set: nonEmptyString(&l.UserDN)},
		{name: p + "user_bind_pattern", set: nonEmptyString(&l.UserBind)},
		{name: p + "dn_lookup_attribute", set: nonEmptyString(&l.LookupAttribute)},
		{name: p + "dn_lookup_base", set: nonEmptyString(&l.LookupBase)},
		{name: p + "group_lookup_base", set: nonEmptyString(&l.GroupBase)},
		{name: p + "use_ssl", set: boolean(&l.Secure)},
		{name: p + "use_starttls", set: boolean(&l.StartTLS)},
		{name: p + "timeout", set: authTimeout(&l.Timeout)},
		{name: p + "idle_timeout", set: idleTimeout(&l.IdleTimeout)},
		{name: p + "connection_pool_size", set: integer(&l.PoolSize, 1, math.MaxInt32)},
		{name: p + "queries.vhost_access", set: query(&l.VHost)},
		{name: p + "queries.resource_access", set: query(&l.Resource)},
		{name: p + "queries.topic_access", set: query(&l.Topic)},
		{name: p + "queries.tags", set: tagQueries(&l.Tags)},
		{name: p + "log", lenient: true, set: func(s Setting) error {
			err := s.checkOneOf("false", "true", "network", "network_unsafe")
			l.Log = err == nil && s.Value != "false"
			return err
		}},
		{name: p + "pool_size", lenient: true, set: integer(&l.PoolSize, 1, math.MaxInt32)}, // from advanced.config
	}
	for name, at := range map[string]*login.Bind{"dn_lookup_bind": &l.LookupBind, "other_bind": &l.OtherBind} {
		all = append(all, key{name: p + name, set: bindMode(at)},
			key{name: p + name + ".user_dn", set: nonEmptyString(&at.DN)},
			key{name: p + name + ".password", set: anyString(&at.Password)})
	}
	return append(all, clientTLSKeys("auth_ldap.ssl_options", &l.TLS)...)
}

// bindMode accepts anon or as_user. As in RabbitMQ, either one discards a user_dn and password for
// the same bind; compareKeys applies those keys first.
func bindMode(b *login.Bind) setter {
	return func(s Setting) error {
		*b = login.Bind{}
		return boolChoice(&b.Anonymous, "anon", "as_user")(s)
	}
}

// finishLDAP checks that each bind has both a DN and a password, or neither. LDAP servers treat a
// DN without a password as an anonymous bind.
func (l *loader) finishLDAP() {
	o := &l.options.Logins.LDAP
	for _, bind := range []struct {
		key string
		login.Bind
	}{{"auth_ldap.dn_lookup_bind", o.LookupBind}, {"auth_ldap.other_bind", o.OtherBind}} {
		if bind.DN != "" && bind.Password == "" {
			l.fail(fmt.Errorf("%s.user_dn requires %s.password", bind.key, bind.key))
		}
		if bind.DN == "" && bind.Password != "" {
			l.fail(fmt.Errorf("%s.password requires %s.user_dn", bind.key, bind.key))
		}
	}
}

// idleTimeout accepts milliseconds or infinity. 0 closes an idle connection immediately.
func idleTimeout(at *time.Duration) setter {
	return func(s Setting) error {
		err := milliseconds(at)(s)
		switch {
		case s.Value == "infinity":
			*at = century
		case *at == 0:
			*at = -1
		}
		return err
	}
}

// query accepts an LDAP authorization query, written as an Erlang term.
func query(at **login.Query) setter {
	return func(s Setting) error {
		term, err := parseTerms(strings.TrimSuffix(strings.TrimSpace(s.Value), ".") + " .")
		if err == nil {
			*at, err = login.CompileQuery(toLoginTerm(term))
		}
		if err != nil {
			return s.errorf("%v", err)
		}
		return nil
	}
}

// tagQueries accepts [{TAG, QUERY}, ...].
func tagQueries(at *[]login.TagFor) setter {
	return func(s Setting) error {
		term, err := parseTerms(strings.TrimSuffix(strings.TrimSpace(s.Value), ".") + " .")
		if err != nil {
			return s.errorf("%v", err)
		}
		all, isList := term.(list)
		if !isList {
			return s.errorf("must be a list of {tag, query}")
		}
		*at = nil
		for _, each := range all {
			tag, of, ok := pair(each)
			if !ok {
				return s.errorf("must be a list of {tag, query}")
			}
			q, err := login.CompileQuery(toLoginTerm(of))
			if err != nil {
				return s.errorf("%s: %v", tag, err)
			}
			*at = append(*at, login.TagFor{Tag: tag, If: q})
		}
		return nil
	}
}

// toLoginTerm converts a term to the types of package login.
func toLoginTerm(term any) any {
	switch v := term.(type) {
	case atom:
		return login.Atom(v)
	case list:
		all := login.List{}
		for _, each := range v {
			all = append(all, toLoginTerm(each))
		}
		return all
	case tuple:
		all := login.Tuple{}
		for _, each := range v {
			all = append(all, toLoginTerm(each))
		}
		return all
	}
	return term
}

// formatTerm formats a term in Erlang syntax, for settings whose rabbitmq.conf value is a term too.
func formatTerm(term any) string {
	var parts []string
	switch v := term.(type) {
	case atom:
		if _, err := strconv.ParseFloat(string(v), 64); err == nil {
			return string(v)
		}
		return "'" + strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(string(v)) + "'"
	case list:
		for _, each := range v {
			parts = append(parts, formatTerm(each))
		}
		return "[" + strings.Join(parts, ",") + "]"
	case tuple:
		for _, each := range v {
			parts = append(parts, formatTerm(each))
		}
		return "{" + strings.Join(parts, ",") + "}"
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(fmt.Sprint(term)) + `"`
}

// convertLDAP converts the LDAP settings that have a different form in rabbitmq.conf, and reports
// whether it did.
func (c *termConverter) convertLDAP(name string, value any) bool {
	switch strings.TrimPrefix(name, "auth_ldap.") {
	case "queries.vhost_access", "queries.resource_access", "queries.topic_access", "queries.tags":
		c.addNonEmpty(name, formatTerm(value))
	case "dn_lookup_bind", "other_bind":
		dn, password, ok := pair(value)
		text, isScalar := scalar(password)
		if !ok || !isScalar {
			return false
		}
		c.addNonEmpty(name+".user_dn", dn)
		c.add(name+".password", text)
	default:
		return false
	}
	return true
}
