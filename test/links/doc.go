// Package links tests shovels and federation between Leveret and RabbitMQ 4.2, with either broker on either side.
// Where RabbitMQ's behaviour is the specification, a test also runs between two virtual hosts of RabbitMQ, and compares
// the results. Run the suite with `make links`.
package links
