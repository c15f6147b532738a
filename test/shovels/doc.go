// Package shovels tests shovels and federation between brokers that run inside the test process, in virtual time.
// Package links tests them against RabbitMQ.
package shovels
