package broker

import (
	"fmt"
	"slices"
	"sync"
)

// This file has the checks and errors of operator commands, which list, put and delete definitions such as
// virtual hosts, users and policies. The commands validate their arguments, but do not check the
// caller's permissions. A change returns once it is stored, or with an *Error if it is refused. If
// ctx is cancelled first, the call returns early, but the change is still made. Returned
// definitions are copies, and lists are sorted by name.

// maxNameBytes is the maximum length of a name, which is the limit of an AMQP short string.
const maxNameBytes = 255

// checkNames refuses names that are empty or too long.
func checkNames(names ...string) error {
	for _, name := range names {
		if name == "" {
			return invalidf("a name must not be empty")
		}
	}
	return checkLengths(names...)
}

// checkLengths refuses names that are too long.
func checkLengths(names ...string) error {
	for _, name := range names {
		if len(name) > maxNameBytes {
			return invalidf("name '%.20s...' is too long: %d bytes, maximum is %d", name, len(name), maxNameBytes)
		}
	}
	return nil
}

// sortedCopies returns copies of the definitions in m, sorted by cmp.
func sortedCopies[K comparable, V any](mu *sync.RWMutex, m map[K]*V, cmp func(x, y V) int) []V {
	mu.RLock()
	defer mu.RUnlock()
	out := make([]V, 0, len(m))
	for _, v := range m {
		out = append(out, *v)
	}
	slices.SortFunc(out, cmp)
	return out
}

// ErrorKind classifies the error of an operator command.
type ErrorKind uint8

// The kinds of *Error.
const (
	NotFound ErrorKind = iota + 1
	Invalid            // a value is not valid
	Refused            // the change is not allowed
)

// Error is the error of an operator command. AMQP methods fail with a *message.Error instead.
type Error struct {
	Kind ErrorKind
	// Code is the name of the error in responses of RabbitMQ's management API, e.g. no_such_user,
	// or empty if it has none. Subject is the name or value that the error is about.
	Code, Subject string
	// Text is the human-readable message, in RabbitMQ's wording.
	Text string
}

// Error returns e.Text.
func (e *Error) Error() string { return e.Text }

// notFoundError returns an *Error of kind NotFound.
func notFoundError(code, subject, format string, args ...any) error {
	return &Error{NotFound, code, subject, fmt.Sprintf(format, args...)}
}

func vhostNotFound(name string) error {
	return notFoundError("no_such_vhost", name, "Virtual host '%s' does not exist", name)
}

func userNotFound(name string) error {
	return notFoundError("no_such_user", name, "User \"%s\" does not exist", name)
}

// invalidf returns an *Error of kind Invalid.
func invalidf(format string, args ...any) error {
	return &Error{Kind: Invalid, Text: fmt.Sprintf(format, args...)}
}
