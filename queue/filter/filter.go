// Package filter implements the AMQP 1.0 filter expressions of stream consumers as RabbitMQ 4.2 does:
// property filters and SQL filters. docs/reference/stream-filtering.md describes the language.
//
// A filter has three forms. A client sends a described value, which Argument turns into a consumer
// argument. Arguments reach the stream's node like all others, and Compile turns them into a Filter
// there. Compile trusts nothing, because an AMQP 0-9-1 client can send the same arguments.
package filter

import (
	"errors"
	"fmt"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// The consumer arguments.
const (
	SQLArgument                   = "x-stream-sql-filter"                    // a string
	PropertiesArgument            = "x-stream-properties-filter"             // a table
	ApplicationPropertiesArgument = "x-stream-application-properties-filter" // a table
)

// The limits, which are RabbitMQ's. maxTokens also bounds the recursion of the parser and of eval.
const (
	maxFields     = 16
	maxCharacters = 4096
	maxTokens     = 200
)

var (
	errRepeated = errors.New("a consumer can have only one filter of each kind")
	errMixed    = errors.New("a consumer cannot have both an SQL filter and a property filter")
)

// Error says which consumer argument is invalid, and why.
type Error struct {
	Argument string
	Reason   error
}

// Error implements error.
func (e *Error) Error() string { return fmt.Sprintf("invalid %s: %v", e.Argument, e.Reason) }

// Filter holds the compiled filter expressions of one consumer. It is immutable.
type Filter struct {
	sql        *node
	conditions []condition
	passes     int // see Passes
}

// Check reports whether the filter expressions among a consumer's arguments are valid together: one
// SQL filter, or at most one property filter for each section. It ignores all other arguments.
func Check(args message.Table) error {
	if _, err := Compile(args); err != nil {
		return err
	}
	return nil
}

// Compile returns the filter expressions among a consumer's arguments, or nil if there are none.
func Compile(args message.Table) (*Filter, *Error) {
	var f *Filter
	for i, arg := range args {
		if arg.Name != SQLArgument && arg.Name != PropertiesArgument && arg.Name != ApplicationPropertiesArgument {
			continue
		}
		if _, repeated := args[:i].Get(arg.Name); repeated {
			return nil, &Error{arg.Name, errRepeated}
		}
		if f == nil {
			f = &Filter{}
		} else if f.sql != nil || arg.Name == SQLArgument {
			return nil, &Error{arg.Name, errMixed}
		}
		if err := f.add(arg); err != nil {
			return nil, &Error{arg.Name, err}
		}
	}
	return f, nil
}

func (f *Filter) add(arg message.Field) (err error) {
	if arg.Name == SQLArgument {
		text, ok := arg.Value.(string)
		if !ok {
			return errors.New("expected a string")
		}
		f.sql, f.passes, err = parseSQL(text)
		return err
	}
	fields, ok := arg.Value.(message.Table)
	if !ok || len(fields) == 0 || len(fields) > maxFields {
		return fmt.Errorf("expected a table of 1 to %d fields", maxFields)
	}
	for _, field := range fields {
		c, err := newCondition(field, arg.Name == PropertiesArgument)
		if err != nil {
			return fmt.Errorf("field %.64q: %w", field.Name, err)
		}
		f.conditions = append(f.conditions, c)
		f.passes++
	}
	return nil
}

// Match reports whether m passes the filter. now is the value of UTC(), in Unix milliseconds. Match
// does not allocate.
func (f *Filter) Match(m *amqp10.Message, now int64) bool {
	if f.sql != nil {
		return f.sql.eval(m, now).is(true)
	}
	for i := range f.conditions {
		if !f.conditions[i].match(m) {
			return false
		}
	}
	return true
}

// Passes returns an estimate of how often Match reads each byte of a message's properties in the worst
// case. A reader uses it to bound the work that it does at a time.
func (f *Filter) Passes() int { return f.passes }
