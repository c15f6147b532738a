// Package stream stores the messages of streams and serves their readers.
//
// This package is not part of Leveret's Go API; see package server.
package stream
