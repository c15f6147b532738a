package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/leveretmq/leveret/archive"
)

// The errors of this package quote nothing from a response except its status, its error code and a
// region, because a store or a proxy can repeat the request's credentials in its message.

func failure(cause archive.Cause, format string, args ...any) error {
	return &archive.Error{Cause: cause, Err: fmt.Errorf(format, args...)}
}

// errStalled is the cause with which a request's context ends after Options.Timeout.
var errStalled = errors.New("the request has stalled")

// explain converts an error of the client. ctx is the context of the request for key.
func (s *Store) explain(ctx context.Context, key string, err error) error {
	if _, isOurs := errors.AsType[*archive.Error](err); isOurs || err == nil {
		return err
	}
	if context.Cause(ctx) == errStalled {
		return failure(archive.Unreachable, "the request to %s made no progress for %v", s.host, s.timeout)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if response, ok := errors.AsType[minio.ErrorResponse](err); ok && response.StatusCode >= 300 {
		return s.explainResponse(key, &response)
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		return failure(archive.Unreachable, "cannot reach %s: %s", s.host, connectionProblem(e))
	}
	return failure(archive.Other, "the response of %s is incomplete or not that of an S3 store", s.host)
}

func (s *Store) explainResponse(key string, r *minio.ErrorResponse) error {
	status := fmt.Sprint("HTTP ", r.StatusCode)
	code, isFromKMS := strings.CutPrefix(r.Code, "KMS.")
	if isCode(code) {
		status += " " + r.Code
	}
	switch r.Code {
	case "NoSuchBucket":
		return failure(archive.NoBucket, "the bucket %s does not exist at %s (%s)", s.bucket, s.host, status)
	case "NoSuchKey":
		return failure(archive.NotFound, "the object %s does not exist (%s)", s.describe(key), status)
	case "InvalidObjectState":
		return failure(archive.ColdStorage, "the object %s is in a storage class that cannot be read immediately (%s)",
			s.describe(key), status)
	case "InvalidToken", "ExpiredToken", "TokenRefreshRequired":
		if s.issued != nil {
			s.issued.refused.Store(true)
			return archive.Transient{Err: failure(archive.Denied, "%s refused the credentials (%s)", s.host, status)}
		}
		fallthrough
	case "InvalidAccessKeyId", "SignatureDoesNotMatch":
		return failure(archive.Denied, "%s refused the credentials (%s)", s.host, status)
	case "RequestTimeTooSkewed":
		return failure(archive.Denied, "the clocks of this node and of %s differ too much (%s)", s.host, status)
	case "BadDigest", "InvalidDigest", "IncompleteBody":
		return failure(archive.Other, "the upload of %s arrived corrupt, and was refused (%s)", s.describe(key), status)
	}
	switch {
	case isFromKMS && !isThrottling(code):
		return failure(archive.Other, "%s cannot use the encryption key of %s; check the state and the policy of that "+
			"KMS key (%s)", s.host, s.describe(key), status)
	case r.Region != s.region && isCode(r.Region) && r.StatusCode <= http.StatusBadRequest:
		return failure(archive.NoBucket, "the bucket %s is in the region %s, not in %s (%s)", s.bucket, r.Region, s.region, status)
	case r.StatusCode == http.StatusUnauthorized || r.StatusCode == http.StatusForbidden:
		return failure(archive.Denied, "%s denied access to %s (%s)", s.host, s.describe(key), status)
	case r.StatusCode == http.StatusTooManyRequests || isThrottling(code):
		return failure(archive.Throttled, "%s is throttling requests (%s)", s.host, status)
	case r.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return failure(archive.Corrupt, "the object %s is truncated (%s)", s.describe(key), status)
	case r.StatusCode >= http.StatusInternalServerError:
		return failure(archive.Unreachable, "%s is unavailable (%s)", s.host, status)
	}
	return failure(archive.Other, "%s refused the request for %s (%s)", s.host, s.describe(key), status)
}

func isThrottling(code string) bool {
	switch code {
	case "SlowDown", "SlowDownRead", "SlowDownWrite", "Throttling", "ThrottlingException", "RequestLimitExceeded",
		"RequestThrottled", "ErrTooManyRequest", "ErrRequestBytesExceed":
		return true
	}
	return false
}

// isCode reports whether text looks like an error code or a region, and can therefore be quoted.
func isCode(text string) bool { return text != "" && len(text) <= 40 && isWord(text, "-") }

// connectionProblem describes a request that got no response. Only the errors of the network and of TLS
// are quoted; those of the HTTP client can quote what the server has sent.
func connectionProblem(e *url.Error) string {
	if problem, ok := errors.AsType[*tls.CertificateVerificationError](e); ok {
		return problem.Err.Error() + "; check the endpoint's host name and cacertfile"
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](e); ok || errors.Is(e, http.ErrSchemeMismatch) {
		return "the server does not use TLS; check the endpoint's scheme and port"
	}
	if problem, ok := errors.AsType[*net.OpError](e); ok {
		return problem.Err.Error()
	}
	if e.Timeout() || errors.Is(e, errStalled) {
		return "the request timed out"
	}
	return "the connection ended without a valid response"
}

// describe returns the URL of an object as S3 tools write it.
func (s *Store) describe(key string) string { return "s3://" + s.bucket + "/" + s.prefix + key }
