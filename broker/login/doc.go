// Package login authenticates and authorizes users through backends, like RabbitMQ's
// auth_backends. The users need not exist in the broker's metadata.
//
// A Backend checks credentials (authentication) and decides on access requests (authorization).
// This package implements the http, ldap, oauth2 and cache backends; the node supplies the internal
// one. A Chain tries the configured steps in order until one accepts the user. A refusal, an error
// and a timeout all move on to the next step. From then on, only the authorization backends of the
// accepting step decide what the user may do. WebLogin implements OAuth 2.0 single sign-on for the
// management UI.
//
// A call may block for as long as the external service takes, up to the configured timeouts, but
// it blocks only its caller: users never wait for each other on a lock or in a queue. Errors never
// contain a password or a token.
package login
