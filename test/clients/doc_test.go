// Package clients runs real client programs against the broker binary: a common set of steps in
// every language, further features per client, RabbitMQ's tutorials, Celery, and the integration
// suites of amqp091-go, Watermill, rabbitmq-amqp-go-client and the Go and JavaScript stream clients.
// Qpid Proton and rhea run scenarios over AMQP 1.0. If a client is not installed, its test fails
// and names the missing package; test/setup.sh installs all clients.
// `make clients` runs this package in a network namespace that has only a loopback interface.
package clients
