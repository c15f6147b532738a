// Package testkit has what tests of any layer share: assertions, clocks, virtual time, the clients' network, free
// ports, test sizes, and waiting for a condition. It must not import a package whose own tests use it. Its subpackages
// start brokers and nodes, or are clients of the protocols.
package testkit
