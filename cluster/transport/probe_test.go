package transport

import (
	"log/slog"
	"net"
	"strings"
	"testing"
)

func TestHealthProbeIsNoRefusal(t *testing.T) {
	for input, warns := range map[string]bool{"": false, "GET / HTTP/1.1\r\n": true} {
		var log strings.Builder
		_, _, err := readHello(strings.NewReader(input), MaxProtocol)
		new(logLimiter).logRefused(slog.New(slog.NewTextHandler(&log, nil)), &net.TCPAddr{}, err)
		if strings.Contains(log.String(), "WARN") != warns {
			t.Errorf("after the input %q, the log has %q", input, log.String())
		}
	}
}
