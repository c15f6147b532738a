// Package migration tests docs/start/migrating-from-rabbitmq.md. It runs the page's own commands against
// RabbitMQ and Leveret while clients publish and consume, and moves the clients at the steps where
// the page does. It runs `leveret migrate` against RabbitMQ 4 with a backlog, under load. It also
// gives both brokers one authentication configuration and compares their responses to the same
// credentials.
package migration
