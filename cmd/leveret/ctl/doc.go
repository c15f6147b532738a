// Package ctl implements RabbitMQ's CLI tools (rabbitmqctl, rabbitmq-diagnostics, rabbitmq-queues,
// rabbitmq-streams, rabbitmq-plugins and rabbitmq-upgrade) and `leveret doctor`. Arguments, output
// and exit codes match RabbitMQ's, because scripts depend on them.
//
// The tools are clients of a node's management API, which they reach through the control socket in
// the data directory or through a URL. Endpoint (endpoint.go) owns that choice, the login and TLS,
// also for `leveret admin` and `leveret migrate`. The inter-node port of another node leads to that node's
// socket (remote.go). Commands for the process itself, such as stop_app, work only through the
// socket (process.go).
//
// A tool is a list of commands (command.go). Each invocation creates a run (run.go), which holds
// the shared flags and the client of package api (api.go) and prints the result (format.go). exit.go
// maps errors to RabbitMQ's texts and exit codes.
//
// A command decodes a response into a struct of package api. A listing names its columns, so its
// rows are Tables (value.go): to show another member, add its name to the columns, and run
// "make generate", because docs/reference/cli-reference.md lists them.
package ctl
