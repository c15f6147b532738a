// Package exchange implements routing: it decides to which queues and exchanges a message goes.
//
// A Router holds the bindings of one exchange and is immutable. Bind and Unbind return a new Router
// that shares nearly all of its memory with the old one, so publishers route without a lock while
// bindings change. The package knows nothing about queues: a Dest is only an ID.
//
// Each routing algorithm has its own file. Bindings are stored in two immutable collections, set
// and hashMap. check.go validates the arguments of declarations and bindings.
//
// The rules are those of RabbitMQ 3.10. testdata holds its recorded results for topic patterns and
// headers.
package exchange
