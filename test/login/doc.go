// Package login tests the authentication and authorization backends against whole nodes, with mock
// HTTP and OAuth 2.0 services and a real OpenLDAP server. With -short, the tests that need OpenLDAP
// are skipped.
package login
