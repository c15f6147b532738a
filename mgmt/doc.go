// Package mgmt implements the management HTTP API and the Prometheus endpoint on top of package
// broker. It is compatible with RabbitMQ's management and Prometheus plugins. Leveret's own
// endpoints are below /api/leveret.
//
// # Requests
//
// Start with the route table in routes.go. Each route names a handler, an access level and, if it
// needs other nodes, a cluster handler. route.serve authenticates and authorizes the request and
// then runs the handler, which is a method of request. Handlers change queues, exchanges and
// bindings through a broker.Session with the user's permissions, as an AMQP client does. They
// change users, policies and other settings through the broker's administrative methods.
//
// Below /api/leveret, a handler takes and returns types of package mgmt/api; see http_typed.go. On
// RabbitMQ's routes, a list is a slice of rows and a table of columns. All lists share the code for
// sorting, pagination and encoding.
//
// Values are read from the broker on each request. Only rates, sample
// histories and message ages come from the sampler, which runs in the background.
//
// # Files
//
//   - api_*.go: the handlers, by resource.
//   - http_*.go: routing, request parsing, errors, JSON encoding, pagination and compression.
//   - auth*.go: authentication, authorization, browser sessions and single sign-on.
//   - stats_*.go: the sampler and the statistics that are derived from its samples.
//   - live*.go: event streams, and the findings that the UI and "leveret doctor" show.
//   - cluster*.go: forwarding requests to other nodes and merging their responses.
//
// Package mgmt/metrics writes the Prometheus metrics, and package mgmt/ui serves the management UI.
package mgmt
