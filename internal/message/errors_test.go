package message

import (
	"errors"
	"strings"
	"testing"
)

func TestCodes(t *testing.T) {
	for _, c := range []struct {
		code Code
		name string
		hard bool
	}{
		{ReplySuccess, "REPLY_SUCCESS", false},
		{ContentTooLarge, "CONTENT_TOO_LARGE", false},
		{NoRoute, "NO_ROUTE", false},
		{NoConsumers, "NO_CONSUMERS", false},
		{ConnectionForced, "CONNECTION_FORCED", true},
		{InvalidPath, "INVALID_PATH", true},
		{AccessRefused, "ACCESS_REFUSED", false},
		{NotFound, "NOT_FOUND", false},
		{ResourceLocked, "RESOURCE_LOCKED", false},
		{PreconditionFailed, "PRECONDITION_FAILED", false},
		{FrameError, "FRAME_ERROR", true},
		{SyntaxError, "SYNTAX_ERROR", true},
		{CommandInvalid, "COMMAND_INVALID", true},
		{ChannelError, "CHANNEL_ERROR", true},
		{UnexpectedFrame, "UNEXPECTED_FRAME", true},
		{ResourceError, "RESOURCE_ERROR", true},
		{NotAllowed, "NOT_ALLOWED", true},
		{NotImplemented, "NOT_IMPLEMENTED", true},
		{InternalError, "INTERNAL_ERROR", true},
	} {
		if c.code.Name() != c.name || c.code.Hard() != c.hard {
			t.Errorf("%d is %s, hard %t", c.code, c.code.Name(), c.code.Hard())
		}
	}
}

func TestErrorText(t *testing.T) {
	cause := errors.New("disk")
	for _, c := range []struct {
		name string
		err  *Error
		want string
	}{
		{"formatted", Errorf(NotFound, "no queue '%s' in vhost '%s'", "q", "/"),
			"NOT_FOUND - no queue 'q' in vhost '/'"},
		{"name alone", &Error{Code: InternalError}, "INTERNAL_ERROR"},
		{"cause is not sent", &Error{Code: InternalError, Text: "x", Cause: cause}, "INTERNAL_ERROR - x"},
	} {
		if got := c.err.Error(); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	if err := error(&Error{Code: InternalError, Cause: cause}); !errors.Is(err, cause) {
		t.Error("errors.Is does not find the cause")
	}
}

func TestLongReplyTextIsTruncated(t *testing.T) {
	for _, c := range []struct{ length, want int }{{241, 253}, {243, 255}, {244, 255}, {5000, 255}} {
		got := Errorf(NotFound, "%s", strings.Repeat("x", c.length)).Error()
		if truncated := c.length > 243; len(got) != c.want || strings.HasSuffix(got, "...") != truncated {
			t.Errorf("%d bytes of text: %d, ends in %q", c.length, len(got), got[len(got)-4:])
		}
	}
}

func TestSplitRouteMalformed(t *testing.T) {
	for _, route := range []string{"", "\x01", "\x01a", "\x01a\x02b", "\xff"} {
		if exchange, key := SplitRoute([]byte(route)); exchange != nil || key != nil {
			t.Errorf("%q split in %q and %q", route, exchange, key)
		}
	}
}
