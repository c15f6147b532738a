package login

import (
	"net"
	"strings"
	"testing"

	"github.com/go-ldap/ldap/v3"
)

// fuzzTerms reads terms from words: { and [ open a tuple and a list, a full stop closes one, a word that
// begins with a quotation mark is a string, and any other word is an atom.
func fuzzTerms(words *[]string) (terms []any) {
	for len(*words) > 0 {
		word := (*words)[0]
		*words = (*words)[1:]
		switch {
		case word == ".":
			return terms
		case word == "{":
			terms = append(terms, Tuple(fuzzTerms(words)))
		case word == "[":
			terms = append(terms, List(fuzzTerms(words)))
		case word[0] == '"':
			terms = append(terms, word[1:])
		default:
			terms = append(terms, Atom(word))
		}
	}
	return terms
}

// FuzzCompileQuery compiles arbitrary terms, and evaluates them against a directory that fails every search.
// Nothing may panic, a query with an error must not hold, and neither may its negation.
func FuzzCompileQuery(f *testing.F) {
	long := strings.Repeat("n", 255)
	for _, seed := range []string{
		`{ constant true`, `{ exists "cn=${name}`, `{ in_group "cn=${vhost} "uniqueMember`, `{ in_group_nested "cn=g "member single_level`,
		`{ equals { attribute "${user_dn} "mail . { string "${username}`, `{ match "${name} "^${username}-(`, `{ match "${name} "(a{1000}){1000}`,
		`{ for [ { permission write { constant true . . { name "q { exists "cn=q`, `{ and [ { constant true . { or [ { exists "x`,
		`{ exists "` + strings.Repeat("${name}", 4096), `{ match "` + long + ` "` + strings.Repeat("(", 1001) + strings.Repeat(")", 1001),
		`{ or [ ` + strings.Repeat(`{ constant false . `, 2000), `{ ` + long + ` ` + long,
		strings.Repeat("{ not ", maxQueryDepth-1) + `{ exists "x`, strings.Repeat("{ not ", maxQueryDepth) + `{ exists "x`,
		strings.Repeat("{ or [ ", maxQueryDepth/2-1) + `{ exists "x`, strings.Repeat("{ not ", 10_000),
	} {
		f.Add(seed, "q")
		f.Add(seed, long)
	}
	here, there := net.Pipe()
	closed := ldap.NewConn(here, false)
	closed.Start()
	_, _ = closed.Close(), there.Close()
	f.Fuzz(func(t *testing.T, text, name string) {
		words := strings.Fields(text)
		terms := fuzzTerms(&words)
		if len(terms) == 0 || len(name) > 255 { // the limit of AMQP names
			return
		}
		q, err := CompileQuery(terms[0])
		if err != nil {
			return
		}
		l := &queryContext{ldapConn: &ldapConn{Conn: closed, groupBase: "dc=example"},
			vars: variableMap{"username": name, "user_dn": name, "name": name, "permission": "write"}}
		matched, failure := q.eval(l)
		if matched && failure != nil {
			t.Fatalf("the query holds despite %v", failure)
		}
		for _, operator := range []Atom{"and", "or"} {
			negated, err := compile(Tuple{Atom("not"), Tuple{operator, List{terms[0]}}})
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := negated(l); got != (!matched && failure == nil) {
				t.Errorf("the query gives %t, %v; its negation through %s gives %t", matched, failure, operator, got)
			}
		}
	})
}

func TestQueryDepthIsLimited(t *testing.T) {
	var term any = Tuple{Atom("constant"), Atom("true")}
	for depth := 1; depth <= maxQueryDepth+1; depth++ {
		if _, err := CompileQuery(term); (err == nil) != (depth <= maxQueryDepth) {
			t.Errorf("depth %d: %v", depth, err)
		}
		term = Tuple{Atom("not"), term}
	}
}

func TestMatchUsesPerlSyntax(t *testing.T) {
	slow := strings.Repeat("a", 60) + "!"
	for _, c := range []struct {
		pattern, user, name string
		want, fails         bool
	}{
		{`^(?!amq\.)`, "ann", "orders", true, false},
		{`^${username}-(?!.*[.]admin$)`, "ann", "ann-orders", true, false},
		{`^${username}-(?!.*[.]admin$)`, "ann", "ann-orders.admin", false, false},
		{`^${username}-(?!x)`, "jörg.m_1", "jörg.m_1-q", true, false},
		{`^${username}-(?!x)`, ".*", "bob-orders", false, false},
		{`(?x) ^ ${username} -`, "#", "bob-orders", false, false},
		{`(?x) ^ ${username} -`, "b ob", "bob-orders", false, false},
		{`^(?=a)(a+)+$`, "ann", slow, false, true}, // a timeout must not become true under not
		{`^${ad_domain}`, "ann", "orders", false, true},
	} {
		q, err := CompileQuery(Tuple{Atom("match"), "${name}", c.pattern})
		if err != nil {
			t.Fatal(err)
		}
		got, err := q.eval(&queryContext{vars: variableMap{"username": c.user, "name": c.name}})
		if got != c.want || (err != nil) != c.fails {
			t.Errorf("%+v: %t, %v", c, got, err)
		}
	}
}
