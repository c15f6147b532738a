package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/expand"
	"mvdan.cc/sh/v3/syntax"

	"github.com/leveretmq/leveret/internal/bom"
)

// script evaluates the assignments of rabbitmq-env.conf, which RabbitMQ runs with a shell. It never runs a command.
type script struct {
	l         *loader
	variables map[string]shellVariable
	assigning string // the variable whose value is being expanded
	uncertain bool   // that expansion has read an unknown variable
}

// shellVariable is a variable that the script assigns.
type shellVariable struct {
	value   string
	unknown bool   // only running the script would give the value
	origin  string // of the last assignment
	source  string // the text of its assignments, and of the variables that they read
}

// readEnvFile reads rabbitmq-env.conf. Variables in the real environment take precedence.
func (l *loader) readEnvFile(root string) {
	name, text := l.readOptional("CONF_ENV_FILE", root, "rabbitmq-env.conf")
	if text == "" {
		return
	}
	s := script{l: l, variables: map[string]shellVariable{}}
	s.read(name, text, 0, false)
	outer := maps.Clone(l.environ)
	for _, name := range slices.Sorted(maps.Keys(s.variables)) {
		v, short := s.variables[name], strings.TrimPrefix(name, "RABBITMQ_")
		prefixed := s.variables["RABBITMQ_"+name]
		_, overridden := l.getenv(name)
		switch {
		case outer[short] != "" || prefixed.value != "" || overridden && strings.HasPrefix(name, keyVariablePrefix):
		case v.unknown:
			l.skipped = append(l.skipped, skippedVariable{short, v})
		case v.value != "":
			l.environ[short] = v.value
			fallthrough
		default:
			l.assigned = append(l.assigned, name+"="+v.value)
		}
	}
}

// getenv returns a variable of the real environment.
func (l *loader) getenv(name string) (string, bool) {
	for _, v := range l.variables {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value, true
		}
	}
	return "", false
}

// read evaluates a file. conditional means that a shell might not read it.
func (s *script) read(name, text string, depth int, conditional bool) {
	text = lineEnds.Replace(bom.Trim(text))
	file, err := syntax.NewParser().Parse(strings.NewReader(text), name)
	if err != nil {
		s.l.fail(fmt.Errorf("%w; the file must be a shell script in UTF-8", err))
		return
	}
	for _, statement := range file.Stmts {
		origin := fmt.Sprintf("%s:%d", name, statement.Pos().Line())
		certain := !conditional && isUnconditional(statement)
		understood := certain
		syntax.Walk(statement, func(node syntax.Node) bool {
			switch n := node.(type) {
			case *syntax.Assign:
				if n.Name != nil && !n.Naked {
					understood = s.assign(n, origin, text, certain) && understood
				} else if n.Name == nil {
					understood = s.declare(n.Value, origin, certain) && understood
				}
				return false
			case *syntax.CmdSubst: // it runs in a subshell
				return false
			case *syntax.WordIter: // for NAME in
				s.assign(&syntax.Assign{Name: n.Name}, origin, text, false)
			case *syntax.ParamExp: // ${NAME:=VALUE}
				if e := n.Exp; e != nil && (e.Op == syntax.AssignUnset || e.Op == syntax.AssignUnsetOrNull) {
					s.assign(&syntax.Assign{Name: n.Param, Value: e.Word}, origin, text, false)
				}
			case *syntax.CallExpr:
				understood = (len(n.Args) == 0 || s.command(n.Args, origin, depth, certain)) && understood
			}
			return true
		})
		if c, ok := statement.Cmd.(*syntax.CallExpr); ok && len(c.Args) > 0 {
			for _, a := range c.Assigns { // a value with spaces that lacks its quotes
				v := s.variables[a.Name.Value]
				v.source += " " + text[c.Pos().Offset():min(int(c.End().Offset()), len(text))]
				s.variables[a.Name.Value] = v
			}
		}
		if !understood && !conditional {
			s.l.warn("%s: line is ignored: only unconditional NAME=VALUE assignments with known values are "+
				"supported", origin)
		}
	}
}

// isUnconditional reports whether a statement is a list of assignments, or a builtin that command evaluates.
func isUnconditional(statement *syntax.Stmt) bool {
	switch c := statement.Cmd.(type) {
	case *syntax.DeclClause: // export, readonly
		return !statement.Background
	case *syntax.CallExpr:
		return !statement.Background && (len(c.Args) == 0 ||
			len(c.Assigns) == 0 && slices.Contains([]string{"unset", ".", "source"}, c.Args[0].Lit()))
	}
	return false
}

// command evaluates unset, and reads the file that the script sources. It returns false for other commands, and records
// what they can set.
func (s *script) command(args []*syntax.Word, origin string, depth int, certain bool) bool {
	name, known := s.expand("", args[0])
	switch name {
	case "unset":
		if certain {
			for _, arg := range args[1:] {
				delete(s.variables, arg.Lit())
			}
		}
		return certain
	case ".", "source":
		return len(args) > 1 && s.source(args[1], origin, depth, certain)
	case "command", "builtin":
		return len(args) > 1 && s.command(args[1:], origin, depth, false)
	case "eval", "export", "readonly", "declare", "typeset":
		s.skipStatement(origin)
	case "printf":
		if len(args) > 2 && args[1].Lit() == "-v" {
			s.skipNames(args[2:3], origin)
		}
	case "read", "readarray", "mapfile":
		s.skipNames(args[1:], origin)
	default: // a computed command could be one of the above
		if (!known || strings.ContainsAny(name, " \t\n")) && !isPath(args[0].Parts) {
			s.skipStatement(origin)
		}
	}
	return false
}

// isPath reports whether a word has a literal slash. As a command it is a program, which cannot set a variable.
func isPath(parts []syntax.WordPart) bool {
	return slices.ContainsFunc(parts, func(part syntax.WordPart) bool {
		switch p := part.(type) {
		case *syntax.Lit:
			return strings.Contains(p.Value, "/")
		case *syntax.DblQuoted:
			return isPath(p.Parts)
		}
		return false
	})
}

// source reads the file that a word names, and reports whether it has.
func (s *script) source(word *syntax.Word, origin string, depth int, certain bool) bool {
	file, known := s.expand("", word)
	exists := known && s.l.isFile(file)
	if !known || depth >= maxIncludeDepth || !exists && strings.ContainsAny(file, "*?[") {
		s.skipStatement(origin)
		return false
	}
	if exists {
		text, err := os.ReadFile(file)
		s.l.fail(err)
		s.read(file, string(text), depth+1, !certain)
	}
	return exists
}

// declare evaluates an argument of export or readonly that does not start with a literal name, such as an option,
// "NAME=VALUE" or $(cat FILE). It reports whether the effect is known.
func (s *script) declare(word *syntax.Word, origin string, certain bool) bool {
	text, known := s.expand("", word)
	name, value, assigns := strings.Cut(text, "=")
	isSplit := strings.ContainsAny(text, " \t\n") && slices.ContainsFunc(word.Parts, func(part syntax.WordPart) bool {
		_, unquoted := part.(*syntax.ParamExp)
		return unquoted
	})
	switch {
	case !known || assigns && (isSplit || !syntax.ValidName(name)):
		s.skipStatement(origin)
		return false
	case assigns && certain:
		s.variables[name] = shellVariable{value: value, origin: origin, source: value}
	case assigns:
		s.variables[name] = shellVariable{unknown: true, origin: origin, source: s.variables[name].source + " " + value}
	}
	return true
}

// skipNames records that a command such as read sets the variables that its arguments name.
func (s *script) skipNames(args []*syntax.Word, origin string) {
	for _, arg := range args {
		if name, known := s.expand("", arg); !known {
			s.skipStatement(origin)
		} else if syntax.ValidName(name) {
			s.variables[name] = shellVariable{unknown: true, origin: origin, source: s.variables[name].source}
		}
	}
}

// skipStatement records a statement that can set any variable.
func (s *script) skipStatement(origin string) {
	if v := (skippedVariable{anyVariable, shellVariable{origin: origin}}); !slices.Contains(s.l.skipped, v) {
		s.l.skipped = append(s.l.skipped, v)
	}
}

// assign records an assignment in the given file text, and reports whether the value is known.
func (s *script) assign(a *syntax.Assign, origin, text string, certain bool) bool {
	name := a.Name.Value
	before := s.variables[name]
	value, known := s.expand(name, a.Value)
	if a.Append {
		value, known = s.Get(name).Str+value, known && !before.unknown
	}
	v := shellVariable{value, !known || !certain || a.Array != nil || a.Index != nil, origin, ""}
	sources := []string{}
	if a.Append || !certain {
		sources = append(sources, before.source)
	}
	if a.Value != nil {
		sources = append(sources, text[a.Value.Pos().Offset():min(int(a.Value.End().Offset()), len(text))])
		syntax.Walk(a.Value, func(node syntax.Node) bool {
			if p, ok := node.(*syntax.ParamExp); ok && p.Param != nil {
				sources = append(sources, s.variables[p.Param.Value].source)
			}
			return true
		})
	}
	v.source = strings.Join(union(nil, strings.Fields(strings.Join(sources, " "))...), " ")
	if v.unknown {
		v.value = ""
	}
	s.variables[name] = v
	s.l.expanded = without(s.l.expanded, []string{name}) // X=${X:-default} is no use of X
	return !v.unknown
}

// expand returns the value of a word that is assigned to the named variable.
func (s *script) expand(name string, word *syntax.Word) (value string, known bool) {
	s.assigning, s.uncertain = name, false
	value, err := expand.Literal(&expand.Config{Env: s, NoUnset: true, CmdSubst: hostnameCommand,
		ProcSubst: func(*syntax.ProcSubst) (string, error) { return "", errors.ErrUnsupported }}, word)
	return strings.TrimSpace(value), err == nil && !s.uncertain
}

// Get implements expand.Environ. An unset variable makes a value unknown, because RabbitMQ's scripts may set it.
func (s *script) Get(name string) expand.Variable {
	s.l.expanded = append(s.l.expanded, name)
	v, set := s.variables[name]
	s.uncertain = s.uncertain || v.unknown
	if !set {
		v.value, set = s.l.getenv(name)
	}
	if !set && name == "HOSTNAME" {
		host, err := os.Hostname()
		v.value, set = host, err == nil
	}
	// X="$X more" is the usual way to add to a variable, and RabbitMQ's packages leave SYS_PREFIX empty.
	set = set || name == s.assigning || name == "SYS_PREFIX"
	return expand.Variable{Set: set, Kind: expand.String, Str: v.value}
}

// Each implements expand.Environ. Only ${!PREFIX*} needs it.
func (s *script) Each(func(string, expand.Variable) bool) { s.uncertain = true }

// hostnameCommand gives the output of the one command that node names need.
func hostnameCommand(out io.Writer, c *syntax.CmdSubst) error {
	var words []string
	if len(c.Stmts) == 1 {
		if call, ok := c.Stmts[0].Cmd.(*syntax.CallExpr); ok {
			for _, word := range call.Args {
				words = append(words, cmp.Or(word.Lit(), "?"))
			}
		}
	}
	host, err := os.Hostname()
	switch strings.Join(words, " ") {
	case "hostname -s":
		host, _, _ = strings.Cut(host, ".")
	case "hostname":
	default:
		return errors.ErrUnsupported
	}
	_, writeErr := io.WriteString(out, host)
	return errors.Join(err, writeErr)
}
