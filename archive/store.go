package archive

import (
	"context"
	"crypto/md5"
	"errors"
	"time"
)

// ObjectStore is a bucket, or a part of one. Keys are relative to it, and consist of ASCII letters,
// digits and the characters of "/-._=%". The methods block and are safe for concurrent use. They must
// return when ctx ends. The caller repeats failed requests, with a backoff.
//
// Errors appear in the log and the HTTP API, so they must not contain credentials. They should be an
// *Error.
type ObjectStore interface {
	// Put stores an object, whole or not at all, and replaces any object with that key. The store must
	// refuse data that does not arrive with the MD5 checksum sum. Put does not keep data.
	Put(ctx context.Context, key string, data []byte, sum [md5.Size]byte) error
	// Get fills dst with the bytes of an object from offset on. If the object ends too early, it fails
	// with the cause Corrupt.
	Get(ctx context.Context, key string, offset int64, dst []byte) error
	// List calls visit for each object whose key starts with prefix, and stops at its first error.
	List(ctx context.Context, prefix string, visit func(key string) error) error
	// Delete deletes an object. A missing object is not an error.
	Delete(ctx context.Context, key string) error
}

// SizeLister is an optional interface of an ObjectStore. Without it, listing and attaching archives need about 30
// requests to find the size of each object.
type SizeLister interface {
	// ListSizes is List, and also passes the size of each object in bytes.
	ListSizes(ctx context.Context, prefix string, visit func(key string, size int64) error) error
}

// Cause classifies a failure, so that a diagnosis can name the next step. The values appear in the HTTP
// API.
type Cause string

// Causes of failures.
const (
	NotFound      Cause = "object_not_found"
	NoBucket      Cause = "bucket_not_found"
	Denied        Cause = "access_denied" // wrong credentials, or missing permissions
	Throttled     Cause = "throttled"
	Unreachable   Cause = "unreachable"    // the connection failed or timed out
	Corrupt       Cause = "object_corrupt" // an object is truncated or has a wrong checksum
	NotConfigured Cause = "not_configured" // this node's configuration has no store of that name
	ColdStorage   Cause = "object_in_cold_storage"
	Other         Cause = "other"
)

// Error is a failure with a known cause.
type Error struct {
	Cause Cause
	Err   error
}

// Error returns the text of e.Err.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *Error) Unwrap() error { return e.Err }

// Transient marks an error that may pass by itself although its cause is Denied: temporary credentials have expired, or
// their service is unavailable.
type Transient struct{ Err error }

// Error returns the text of e.Err.
func (e Transient) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e Transient) Unwrap() error { return e.Err }

// IsTransient reports whether err is marked as Transient.
func IsTransient(err error) bool { return errors.As(err, new(Transient)) }

// CauseOf classifies an error that is not nil.
func CauseOf(err error) Cause {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Cause
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return Unreachable
	}
	return Other
}

// Operation is the kind of work that has failed.
type Operation string

// Operations on a store.
const (
	OpUpload   Operation = "upload"
	OpExport   Operation = "export"
	OpCheck    Operation = "check" // of an object, before its messages leave the local disk
	OpRead     Operation = "read"
	OpSweep    Operation = "sweep"
	OpManifest Operation = "manifest"
)

// Failure describes an operation whose last attempt has failed.
type Failure struct {
	Operation Operation
	Store     string
	Cause     Cause
	Error     string    // of the last attempt
	Since     time.Time // of the first attempt that failed
}
