package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// In the template of a text, these stand for the values that are inserted.
const rawValue, safeValue = "\x00", "VALUE"

var (
	formatVerb = regexp.MustCompile(`%(?:\[(\d)\])?[-+#.\d]*([a-z%])`)
	// A command, or a hint to add an option, extends to the next punctuation of its sentence.
	rawArgument = regexp.MustCompile(`(leveret (ctl|admin|queues|streams|diagnostics|upgrade|migrate|server|config)|` +
		`rabbitmqctl|(add|pass|with) --[a-z-]+) ([^\x60;,:.()\x00\n]*[ ='"-])?\x00|(forget_cluster_node|join_cluster) \x00`)
)

// A value in a command that users paste goes through quote.Shell, and only that package escapes for a shell.
func TestCommandsQuoteTheirArguments(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		if f.test || isUnder(f.pkg, "test", "deploy", "examples", "internal/quote") {
			continue
		}
		if strings.Contains(string(f.source), `'\''`+"`") {
			t.Errorf("%s quotes for a shell itself; use quote.Shell", f.path)
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			found := rawArgument.FindString(textTemplate(n))
			if found != "" {
				t.Errorf("%s: pass the value after %q through quote.Shell", r.at(n.Pos()), strings.TrimSuffix(found, rawValue))
			}
			return found == ""
		})
	}
}

func TestQuotingRuleFindsRawValues(t *testing.T) {
	for source, want := range map[string]bool{
		`fmt.Sprintf("run leveret ctl set_policy " + "--vhost %q", v)`:           true,
		`fmt.Sprintf("%s: pass --config %[1]s", name)`:                           true,
		`"add --data-dir " + dir`:                                                true,
		`fmt.Sprintf("%s: leveret ctl purge_queue %s", name, quote.Shell(name))`: false,
		`fmt.Sprintf("run leveret ctl status; it failed with %v", err)`:          false,
	} {
		e, err := parser.ParseExpr(source)
		if err != nil || rawArgument.MatchString(textTemplate(e)) != want {
			t.Errorf("%s: %v, want %t", source, err, want)
		}
	}
}

// textTemplate returns the text that a concatenation or a call like Sprintf builds.
func textTemplate(n ast.Node) string {
	switch n := n.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(n.Value) // empty for a number
		return text
	case *ast.BinaryExpr:
		if n.Op == token.ADD {
			return textTemplate(n.X) + textTemplate(n.Y)
		}
	case *ast.CallExpr:
		if isSelector(n.Fun, "quote", "Shell", "Operand") {
			return safeValue
		}
		for i, arg := range n.Args {
			if _, isCall := arg.(*ast.CallExpr); !isCall && formatVerb.MatchString(textTemplate(arg)) {
				return fillVerbs(textTemplate(arg), n.Args[i+1:])
			}
		}
	}
	return rawValue
}

func fillVerbs(format string, args []ast.Expr) string {
	next := 0
	return formatVerb.ReplaceAllStringFunc(format, func(verb string) string {
		m := formatVerb.FindStringSubmatch(verb)
		if index, err := strconv.Atoi(m[1]); err == nil {
			next = index - 1
		}
		if m[2] == "%" || next >= len(args) {
			return verb
		}
		if next++; m[2] == "d" {
			return safeValue
		}
		return textTemplate(args[next-1])
	})
}
