package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// cluster translates how the node finds others.
func cluster(c config.Cluster, logger *slog.Logger) server.Cluster {
	so := server.Cluster{Listen: c.Listen, Seeds: c.Seeds, Secret: []byte(c.Secret), Placement: broker.PlacementDefaults(c.Placement), PauseMinority: c.PauseMinority}
	so.TLS, _ = c.TLS.Config() // Load has reported the error
	if c.Name != "" {
		so.Find = seeker{name: c.Name, size: c.Size, port: config.ClusterPort, resolve: net.DefaultResolver.LookupNetIP, logger: logger}.find
	}
	return so
}

// seeker finds the nodes of a cluster by one name that has the addresses of all.
type seeker struct {
	name, port string
	size       int // how many nodes there are to be; 0: not known
	resolve    func(ctx context.Context, network, host string) ([]netip.Addr, error)
	logger     *slog.Logger
}

const (
	resolveEvery = time.Second
	// unchangedFor is how long the addresses of a name have to stay the same when nobody says how many
	// there will be. Who sees itself alone founds a cluster at once, and two such nodes are two clusters.
	unchangedFor = 10 * time.Second
	sayEvery     = 10 * time.Second
)

// find returns the addresses of the nodes when all of them are there.
func (s seeker) find(ctx context.Context) ([]string, error) {
	var last []netip.Addr
	changed, said := time.Now(), time.Now()
	for {
		now, err := s.addresses(ctx)
		if !slices.Equal(now, last) {
			last, changed = now, time.Now()
		}
		if len(now) > 0 && (s.size > 0 && len(now) >= s.size || s.size == 0 && time.Since(changed) >= unchangedFor) {
			break
		}
		if time.Since(said) >= sayEvery {
			s.logger.Warn("this node does not serve clients yet: it waits until a name has the addresses of all nodes", "name", s.name, "addresses", now, "nodes", s.size, "err", err)
			said = time.Now()
		}
		select {
		case <-time.After(resolveEvery):
		case <-ctx.Done():
			return nil, fmt.Errorf("cluster_formation.dns.hostname: %s has the addresses %v: %w", s.name, now, cmp.Or(err, ctx.Err()))
		}
	}
	var seeds []string
	for _, a := range last {
		seeds = append(seeds, net.JoinHostPort(a.String(), s.port))
	}
	return seeds, nil
}

// addresses looks the name up. Where nodes have addresses of both kinds, IPv4 counts: each node is to be
// there once.
func (s seeker) addresses(ctx context.Context) ([]netip.Addr, error) {
	all, err := s.resolve(ctx, "ip", s.name)
	for n := range all {
		all[n] = all[n].Unmap()
	}
	if slices.ContainsFunc(all, netip.Addr.Is4) {
		all = slices.DeleteFunc(all, netip.Addr.Is6)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all), err
}
