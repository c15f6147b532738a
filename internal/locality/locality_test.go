package locality

import (
	"net/http"
	"net/netip"
	"strings"
	"testing"
)

func TestOfRequest(t *testing.T) {
	const local, private, public = "local", "private", "public"
	for _, c := range []struct{ peer, host, header, want, why string }{
		{"127.0.0.1", "localhost:15672", "", local, ""},
		{"::1", "[::1]:15672", "Origin: http://app.localhost:3000", local, ""},
		{"::ffff:127.0.0.1", "", "", local, ""},
		{"127.0.0.1", "shop.example", "", private, "shop.example"},
		{"127.0.0.1", "localhost.example", "", private, "localhost.example"},
		{"127.0.0.1", "localhost", "Origin: null", private, "null"},
		{"127.0.0.1", "localhost", "X-Forwarded-For: 127.0.0.1", private, "X-Forwarded-For"},
		{"127.0.0.1", "localhost", "Via: 1.1 proxy", public, "Via"},
		{"172.17.0.1", "rabbitmq", "Origin: http://rabbitmq", private, ""},
		{"172.17.0.1", "rabbitmq", `Forwarded: proto=https;For="[fd00::1]:80", for=10.0.0.1`, private, ""},
		{"172.17.0.1", "rabbitmq", "Forwarded: for=unknown", public, "Forwarded"},
		{"172.17.0.1", "rabbitmq", "X-Forwarded-For: 10.0.0.1, 192.0.2.7", public, "X-Forwarded-For"},
		{"192.0.2.7", "localhost", "X-Real-IP: 10.0.0.1", public, ""},
		{"100.64.0.1", "", "", private, ""},
		{"fe80::1%eth0", "", "", private, ""},
		{"169.254.0.1", "", "", private, ""},
		{"2001:db8::1", "", "", public, ""},
	} {
		h := http.Header{}
		if name, value, ok := strings.Cut(c.header, ": "); ok {
			h.Set(name, value)
		}
		p := OfRequest(OfAddress(netip.MustParseAddr(c.peer)), c.host, h, false)
		if p.IsLocal != (c.want == local) || p.IsPublic != (c.want == public) || !strings.Contains(p.Why, c.why) ||
			(p.Why == "") != (c.why == "") {
			t.Errorf("%+v: %+v", c, p)
		}
	}
}
