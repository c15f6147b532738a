package stomp

import "testing"

// The default of an ignored header would skip messages.
func TestUnreadableStreamHeadersAreRefused(t *testing.T) {
	for _, h := range [][2]string{{"x-stream-offset", "frist"}, {"x-stream-offset", "5"}, {"x-stream-offset", "ofset=5"},
		{"x-stream-match-unfiltered", "yes"}} {
		if got, err := streamArgument(h[0], []byte(h[1])); err == nil {
			t.Errorf("%s:%s became %v", h[0], h[1], got)
		}
	}
}
