package program

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/leveretmq/leveret/internal/clocks"
)

// dnsDiscovery finds the nodes of a cluster through a DNS name that resolves to all of them.
type dnsDiscovery struct {
	name, port string
	size       int // expected number of nodes; 0 means unknown
	resolve    func(ctx context.Context, network, host string) ([]netip.Addr, error)
	logger     *slog.Logger
}

const (
	resolveInterval = time.Second
	// dnsStablePeriod is how long the addresses must stay unchanged if the cluster size is unknown.
	// A node that sees only itself bootstraps a cluster immediately, so two nodes that stop waiting
	// too early would form two clusters.
	dnsStablePeriod = 10 * time.Second
	waitLogInterval = 10 * time.Second
)

// find waits until the name resolves to all nodes, and returns their addresses.
func (d dnsDiscovery) find(ctx context.Context) ([]string, error) {
	var last []netip.Addr
	changed, lastLogged := time.Now(), time.Now()
	for {
		current, err := d.lookup(ctx)
		if !slices.Equal(current, last) {
			last, changed = current, time.Now()
		}
		if len(current) > 0 &&
			(d.size > 0 && len(current) >= d.size || d.size == 0 && time.Since(changed) >= dnsStablePeriod) {
			break
		}
		if time.Since(lastLogged) >= waitLogInterval {
			d.logger.Warn("waiting for the DNS name to resolve to all cluster nodes; clients are not accepted yet",
				"name", d.name, "addresses", current, "nodes", d.size, "err", err)
			lastLogged = time.Now()
		}
		if !clocks.Sleep(resolveInterval, ctx.Done()) {
			return nil, fmt.Errorf("cluster_formation.dns.hostname: stopped waiting for %s, which resolves to %v: %w",
				d.name, current, cmp.Or(err, ctx.Err()))
		}
	}
	var seeds []string
	for _, a := range last {
		seeds = append(seeds, net.JoinHostPort(a.String(), d.port))
	}
	return seeds, nil
}

// lookup resolves the name to a sorted list. If there are IPv4 addresses, it drops the IPv6 ones,
// so that a dual-stack node counts once.
func (d dnsDiscovery) lookup(ctx context.Context) ([]netip.Addr, error) {
	all, err := d.resolve(ctx, "ip", d.name)
	for n := range all {
		all[n] = all[n].Unmap()
	}
	if slices.ContainsFunc(all, netip.Addr.Is4) {
		all = slices.DeleteFunc(all, netip.Addr.Is6)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all), err
}
