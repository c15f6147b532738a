package ctl

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
)

// The exit codes of RabbitMQ's tools, which come from sysexits.h.
const (
	exitUsage       = 64 // also for a queue that does not exist
	exitData        = 65 // also for a failed login or a missing virtual host
	exitNoUser      = 67
	exitUnavailable = 69 // unreachable node, failed check or invalid value
	exitSoftware    = 70 // also for a user that already exists
	exitTimeout     = 75
)

// Exit is the error of a failed command: an exit code and a message.
type Exit struct {
	Code int
	Text string // for standard error
}

// Error returns the text.
func (e *Exit) Error() string { return e.Text }

// failed returns an Exit whose text has RabbitMQ's "Error:" heading. Where RabbitMQ omits the
// heading, commands construct the Exit directly.
func failed(code int, text string) error { return &Exit{code, "Error:\n" + text} }

// checkFailed returns err for a failed health check. With --formatter json, it returns the details
// in what as JSON instead, as RabbitMQ does.
func (r *run) checkFailed(err error, what ...Pair) error {
	if r.formatter == "json" {
		return &Exit{exitUnavailable, string(appendJSON(nil, append(Table(what), Pair{"result", "error"})))}
	}
	return err
}

// badArgument returns the error for an invalid argument value, which has exit code 65 instead of 64
// in RabbitMQ.
func (r *run) badArgument(reason string) error {
	return &Exit{exitData, r.command.argumentError(r.tool, r.args, "Bad argument: "+reason).Error()}
}

// translateError converts an API error to RabbitMQ's text and exit code. An Exit that a command has
// already built passes through.
func (r *run) translateError(err error) error {
	switch e := err.(type) {
	case *unreachableError:
		return r.unreachableExit(e)
	case *api.StatusError:
		switch e.Reason {
		case api.ReasonStopped:
			return r.wrongState("running", "start")
		case api.ReasonRunning:
			return r.wrongState("stopped", "stop")
		}
		err = failed(exitCode(e.Status), e.Error())
		if e.Status == http.StatusServiceUnavailable && e.Check == "failed" { // a failed health check
			err = r.checkFailed(err, Pair{"message", e.Error()})
		}
	}
	return err
}

// noVHost returns the error that most commands give for a missing virtual host. RabbitMQ prints it
// without a heading.
func noVHost(name string) error {
	return &Exit{exitData, "Virtual host '" + name + "' does not exist"}
}

// validationError converts a 400 response to an Exit, undoing the API's HTML escaping. It returns
// other errors unchanged.
func validationError(err error) error {
	e, ok := err.(*api.StatusError)
	if !ok || e.Status != http.StatusBadRequest {
		return err
	}
	text := html.UnescapeString(e.Error())
	if e.Location != "" {
		text += "\nThe invalid definition is " + e.Location
	}
	return failed(exitUnavailable, text)
}

// exitCode returns the exit code that RabbitMQ's tools use for an HTTP status.
func exitCode(status int) int {
	switch {
	case status == http.StatusUnauthorized, status == http.StatusNotFound:
		return exitData
	case status >= 500 && status != http.StatusServiceUnavailable:
		return exitSoftware
	}
	return exitUnavailable
}

// isBrokerStopped reports whether the node responded that its broker is stopped.
func isBrokerStopped(err error) bool {
	e, ok := err.(*api.StatusError)
	return ok && e.Reason == api.ReasonStopped
}

// isStarting reports whether the node responded that its startup is not complete.
func isStarting(err error) bool {
	e, ok := errors.AsType[*unreachableError](err)
	return ok && e.isStarting()
}

// wrongState returns the error for a command that needs the broker in another state.
func (r *run) wrongState(needed, verb string) error {
	program := "leveret ctl"
	if r.asRabbitMQ {
		program = "rabbitmqctl"
	}
	return r.command.usageError(r.tool, r.args,
		fmt.Sprintf("Error: this command requires the 'rabbit' app to be %s on the target node. %s it with "+
			"'%s %s_app'.",
			needed, capitalize(verb), program, verb))
}

// unreachableExit returns RabbitMQ's error for a node that does not respond.
func (r *run) unreachableExit(reason *unreachableError) error {
	name := r.nodeName()
	route := "socket: " + absolute(r.location.Socket)
	if r.remote != nil {
		route = "inter-node port: " + strings.Join(r.remote.Addresses, ", ")
	}
	switch {
	case reason.isStarting(): // as in RabbitMQ, the broker does not count as running until it has booted
		return r.command.usageError(r.tool, r.args,
			"Error: this command requires the 'rabbit' app to be running on the target node.\n"+
				capitalize(reason.Error())+"\nSuggestion: "+startPeersAdvice)
	case r.URI != "":
		return failed(exitUnavailable, reason.Error())
	case r.command.name() == "ping":
		text := fmt.Sprintf("Failed to connect and authenticate to %s in %d ms", name, r.timeout().Milliseconds())
		if r.node == "" || r.remote != nil { // otherwise print exactly RabbitMQ's text
			text += "\n" + reason.Error()
		}
		return failed(exitUnavailable, text)
	}
	return &Exit{exitUnavailable, fmt.Sprintf(`Error: unable to perform an operation on node '%[1]s'. Please see diagnostics information and suggestions below.

DIAGNOSTICS
===========

attempted to contact: [%[1]s]

%[1]s:
  * %[2]s
  * %[3]v
  * suggestion: %[4]s
`, name, route, reason, r.connectionAdvice(reason))}
}
