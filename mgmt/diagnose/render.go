package diagnose

import (
	"fmt"
	"reflect"
	"strings"
	"text/template"
	"text/template/parse"
)

// The catalogue's templates have the syntax of text/template, limited to map keys, functions, "if" and "with". This
// file evaluates them because Template.Execute can call any method by name. The linker would then keep every exported
// method of every dependency, which adds 9 MB to the binary and 3 MB to a node's resident memory.

// render shows a mistake in a template as part of the text, so that the finding is still reported.
func render(source string, data Evidence) (text string) {
	r := renderer{root: data}
	defer func() {
		if mistake := recover(); mistake != nil { // such as evidence that is missing or has the wrong type
			text = fmt.Sprint(r.text.String(), "template: ", mistake)
		}
	}()
	tree, err := parse.New("").Parse(source, "", "", map[string]*parse.Tree{}, textFuncs)
	if err != nil {
		return err.Error()
	}
	r.write(tree.Root, data)
	return r.text.String()
}

type renderer struct {
	root Evidence // the variable $
	text strings.Builder
}

func (r *renderer) write(list *parse.ListNode, dot any) {
	if list == nil {
		return
	}
	for _, node := range list.Nodes {
		switch n := node.(type) {
		case *parse.TextNode:
			r.text.Write(n.Text)
		case *parse.ActionNode:
			v := r.value(n.Pipe, dot)
			if v == nil {
				v = "<no value>"
			}
			fmt.Fprint(&r.text, v)
		case *parse.IfNode:
			r.branch(&n.BranchNode, r.value(n.Pipe, dot), dot, dot)
		case *parse.WithNode:
			v := r.value(n.Pipe, dot)
			r.branch(&n.BranchNode, v, v, dot)
		default:
			panic("unsupported: " + node.String())
		}
	}
}

func (r *renderer) branch(b *parse.BranchNode, condition, dotIfTrue, dotIfFalse any) {
	if isTrue(condition) {
		r.write(b.List, dotIfTrue)
	} else {
		r.write(b.ElseList, dotIfFalse)
	}
}

func (r *renderer) value(node parse.Node, dot any) any {
	switch n := node.(type) {
	case *parse.DotNode:
		return dot
	case *parse.FieldNode:
		return lookUp(dot, n.Ident)
	case *parse.VariableNode:
		return lookUp(r.root, n.Ident[1:])
	case *parse.StringNode:
		return n.Text
	case *parse.NumberNode:
		return int(n.Int64)
	case *parse.PipeNode:
		if len(n.Cmds) == 1 && len(n.Decl) == 0 {
			return r.command(n.Cmds[0].Args, dot)
		}
	}
	panic("unsupported: " + node.String())
}

func (r *renderer) command(words []parse.Node, dot any) any {
	function, isCall := words[0].(*parse.IdentifierNode)
	if !isCall {
		return r.value(words[0], dot)
	}
	var args []reflect.Value
	for _, word := range words[1:] {
		arg := r.value(word, dot)
		if arg == nil {
			args = append(args, reflect.Zero(reflect.TypeFor[any]()))
		} else {
			args = append(args, reflect.ValueOf(arg))
		}
	}
	return reflect.ValueOf(textFuncs[function.Ident]).Call(args)[0].Interface()
}

// lookUp follows keys through nested maps. It returns nil if one is missing.
func lookUp(v any, keys []string) any {
	for _, key := range keys {
		element := reflect.ValueOf(v).MapIndex(reflect.ValueOf(key))
		if !element.IsValid() {
			return nil
		}
		v = element.Interface()
	}
	return v
}

func isTrue(v any) bool {
	truth, _ := template.IsTrue(v) // a value without a truth is false
	return truth
}
