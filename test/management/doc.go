// Package management tests the management HTTP API and the Prometheus metrics. It replays the calls
// to RabbitMQ's API that are recorded in testdata, and compares the status, reason and fields of
// each response. It also tests real API clients and Leveret's own endpoints.
package management
