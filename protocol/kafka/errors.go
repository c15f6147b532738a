package kafka

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/frontend"
)

// codedError is an error that knows its Kafka error code.
type codedError struct {
	code int16
	text string
}

func (e *codedError) Error() string { return e.text }

// errorf returns an error for which codeOf returns code.
func errorf(code int16, format string, args ...any) error {
	return &codedError{code, fmt.Sprintf(format, args...)}
}

// codeOf returns the Kafka error code for an error about a topic or a partition.
func codeOf(err error) int16 {
	if err == nil {
		return codeNone
	}
	if e, ok := errors.AsType[*codedError](err); ok {
		return e.code
	}
	switch {
	case errors.Is(err, broker.ErrSuperStreamExists):
		return codeTopicAlreadyExists
	case errors.Is(err, stream.ErrDeleted):
		return codeUnknownTopicOrPartition
	case errors.Is(err, stream.ErrUnavailable), errors.Is(err, context.Canceled),
		errors.Is(err, stream.ErrUnknownProducer): // every client retries after this code
		return codeNotLeaderOrFollower
	case errors.Is(err, stream.ErrOutOfOrder):
		return codeOutOfOrderSequenceNumber
	case errors.Is(err, stream.ErrFull), errors.Is(err, stream.ErrProducerLimit):
		return codeKafkaStorageError
	case errors.Is(err, stream.ErrFenced):
		return codeInvalidProducerEpoch
	case errors.Is(err, stream.ErrNoTransaction):
		return codeInvalidTxnState
	case errors.Is(err, stream.ErrOutOfRange):
		return codeOffsetOutOfRange
	case errors.Is(err, context.DeadlineExceeded):
		return codeRequestTimedOut
	}
	e, ok := errors.AsType[*message.Error](err)
	switch {
	case !ok:
		return codeUnknownServerError
	case e.Code == message.AccessRefused:
		return codeTopicAuthorizationFailed
	case e.Code == message.NotFound:
		return codeUnknownTopicOrPartition
	case e.Code == message.InternalError: // the metadata has no majority; clients retry
		return codeRequestTimedOut
	case e.Code == message.ContentTooLarge:
		return codeMessageTooLarge
	}
	return codeInvalidRequest
}

// maxErrorText keeps an error message within the length of a Kafka string.
const maxErrorText = 1 << 10

// messageOf returns the ErrorMessage of a response, which is nil if err is.
func messageOf(err error) *string {
	if err == nil {
		return nil
	}
	text := err.Error()
	if e, ok := errors.AsType[*message.Error](err); ok {
		text = e.Text
	}
	return new(truncate(text, maxErrorText))
}

// truncate returns at most limit bytes of text, as valid UTF-8.
func truncate(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}

// countError counts an error code of a response in the metrics.
func (s *Server) countError(key kmsg.Key, code int16) {
	if code != codeNone {
		s.counters.CountError(frontend.KafkaError{API: key.Name(), Code: codeNames[code]})
	}
}

// countErrors counts every ErrorCode field in v, which is a response or a part of one.
func (s *Server) countErrors(key kmsg.Key, v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		s.countErrors(key, v.Elem())
	case reflect.Slice:
		for i := 0; v.Type().Elem().Kind() == reflect.Struct && i < v.Len(); i++ {
			s.countErrors(key, v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); f.Kind() == reflect.Slice {
				s.countErrors(key, f)
			} else if f.Kind() == reflect.Int16 && f.Int() != 0 && v.Type().Field(i).Name == "ErrorCode" {
				s.countError(key, int16(f.Int()))
			}
		}
	}
}
