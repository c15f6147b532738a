package broker

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/leveretmq/leveret/broker/meta"
)

// This file has the helpers for operator commands, which list, put and delete definitions such as
// virtual hosts, users and policies. The commands validate their arguments, but do not check the
// caller's permissions. A change returns once it is stored, or with an *Error if it is refused. If
// ctx is cancelled first, the call returns early, but the change is still made. Returned
// definitions are copies, and lists are sorted by name.

// administer runs change with mu held, and waits until the changes that it returns are stored.
func (up *updater) administer(ctx context.Context, change func() ([]meta.Change, error)) error {
	err := up.applyChange(ctx, change)
	if err == nil {
		up.afterCommand(ctx)
	}
	return err
}

// administerResult is administer for a change that has a result, which is the zero value after an
// error. A command must not pass its result through a variable of its own: in a cluster, change may
// still run after ctx has ended the call.
func administerResult[T any](ctx context.Context, up *updater, change func() ([]meta.Change, T, error)) (T, error) {
	var result, zero T
	if err := up.administer(ctx, func() (cs []meta.Change, err error) {
		cs, result, err = change()
		return cs, err
	}); err != nil {
		return zero, err
	}
	return result, nil
}

// applyChange is administer without the creation of state queues.
func (up *updater) applyChange(ctx context.Context, change func() ([]meta.Change, error)) error {
	done := make(chan error, 1)
	up.updateTopology(actorFrom(ctx), func(err error) { done <- err }, func() (uint64, []meta.Change, error) {
		cs, err := change()
		return 0, cs, err
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// applyChangeNoWait runs change with mu held, but does not wait until the changes are stored. A
// later call of administer waits for them too.
func (up *updater) applyChangeNoWait(ctx context.Context, change func() []meta.Change) error {
	done := make(chan error, 2)
	up.updateTopology(actorFrom(ctx), func(err error) { done <- err }, func() (uint64, []meta.Change, error) {
		cs := change()
		done <- nil
		return 0, cs, nil
	})
	return <-done
}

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
