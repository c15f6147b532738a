package program

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestDNSDiscoveryWaitsForAllNodes(t *testing.T) {
	type response struct {
		from      time.Duration
		addresses []string
	}
	cases := []struct {
		name    string
		size    int
		answers []response
		after   time.Duration
		want    []string
	}{
		{"expected size reached", 2, []response{{0, []string{}}, {3 * time.Second, []string{"10.0.0.9"}}, {30 * time.Second, []string{"10.0.0.10", "10.0.0.9"}}},
			30 * time.Second, []string{"10.0.0.9:25672", "10.0.0.10:25672"}},
		{"no change for 10 s", 0, []response{{0, []string{"10.0.0.1"}}, {9 * time.Second, []string{"10.0.0.2", "10.0.0.1"}}},
			19 * time.Second, []string{"10.0.0.1:25672", "10.0.0.2:25672"}},
		{"dual stack", 1, []response{{0, []string{"fd00::1", "::ffff:10.0.0.1"}}}, 0, []string{"10.0.0.1:25672"}},
		{"IPv6", 1, []response{{0, []string{"fd00::1"}}}, 0, []string{"[fd00::1]:25672"}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				s := dnsDiscovery{name: "nodes", port: "25672", size: c.size, logger: slog.New(slog.DiscardHandler),
					resolve: func(context.Context, string, string) (all []netip.Addr, err error) {
						for _, a := range c.answers {
							if time.Since(start) >= a.from {
								all = nil
								for _, text := range a.addresses {
									all = append(all, netip.MustParseAddr(text))
								}
							}
						}
						return all, nil
					}}
				got, err := s.find(t.Context())
				if err != nil || !slices.Equal(got, c.want) || time.Since(start) != c.after {
					t.Errorf("after %v: %v, %v; want %v after %v", time.Since(start), got, err, c.want, c.after)
				}
			})
		})
	}
}

func TestDNSDiscoveryErrorNamesKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		missing := errors.New("no such host")
		s := dnsDiscovery{name: "nodes", logger: slog.New(slog.DiscardHandler),
			resolve: func(context.Context, string, string) ([]netip.Addr, error) { return nil, missing }}
		if _, err := s.find(ctx); !errors.Is(err, missing) ||
			err.Error()[:len("cluster_formation.dns.hostname")] != "cluster_formation.dns.hostname" {
			t.Error(err)
		}
	})
}
