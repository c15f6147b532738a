package frontend

import "testing"

func TestCredentials(t *testing.T) {
	cases := []struct {
		name, mechanism, response, user, password string
		fails                                     bool
	}{
		{"plain", "PLAIN", "\x00guest\x00secret", "guest", "secret", false},
		{"plain with an empty password", "PLAIN", "\x00guest\x00", "guest", "", false},
		{"plain with an identity", "PLAIN", "me\x00guest\x00secret", "", "", true},
		{"plain without separators", "PLAIN", "guestguest", "", "", true},
		{"plain with one separator", "PLAIN", "\x00guest", "", "", true},
		{"plain with three separators", "PLAIN", "\x00guest\x00a\x00b", "", "", true},
		{"plain, empty", "PLAIN", "", "", "", true},
		{"anonymous", "ANONYMOUS", "trace", "someone", "anyone", false},
		{"unknown mechanism", "CRAM-MD5", "", "", "", true},
		{"no mechanism", "", "\x00guest\x00guest", "", "", true},
	}
	auth := Authenticator{AnonymousUser: "someone", AnonymousPassword: "anyone"}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			user, password, err := auth.credentials(c.mechanism, c.response)
			if user != c.user || password != c.password || (err != nil) != c.fails {
				t.Errorf("got %q %q %v, want %q %q, failure %t", user, password, err, c.user, c.password, c.fails)
			}
		})
	}
}
