// Package admin implements rabbitmqadmin, the script that ships with RabbitMQ's management plugin.
// It uses only the HTTP API, so it works with both Leveret and RabbitMQ nodes. It reaches the node
// through a ctl.Endpoint, to which connect.go translates the script's options.
//
// The native syntax is that of RabbitMQ 3.10: `subcommand name=value ...`, with options anywhere
// (options.go). Command lines for RabbitMQ 4's tool are translated to that syntax (v4.go). Standard
// output and exit codes match the script's, which recorded runs in testdata verify. Messages on
// standard error differ.
package admin
