// Package harness runs the broker as a separate process for the black-box suites, and stops, kills
// and restarts it. It can also start a released version of Leveret, RabbitMQ, an OpenLDAP server
// and a Samba domain controller.
//
// The binary is built once per test process, unless LEVERET_BIN names one. To run a suite against
// another broker, set LEVERET_TARGET_CMD to a command that the harness starts as
//
//	$LEVERET_TARGET_CMD PORT DIR
//
// The command must serve AMQP on 127.0.0.1:PORT with its data in DIR, stay in the foreground, and
// stop cleanly on SIGTERM. A failure against another broker is a bug in the suite, or a difference
// that needs an explanation.
package harness
