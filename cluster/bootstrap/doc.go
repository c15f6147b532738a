// Package bootstrap implements cluster formation: it decides which node bootstraps a new cluster
// and which cluster the other nodes join.
//
// Each node is configured with a list of seeds, which are node addresses including its own. The
// node opens a Discovery with that list, answers other nodes, and polls the seeds:
//
//	discovery, err := bootstrap.Open(bootstrap.Options{Transport: t, Seeds: seeds, HasData: hasData})
//	mux.Handle(bootstrap.Path, discovery) // served on t.HTTP() for as long as the node runs
//	decision, err := discovery.Decide(ctx)
//	if decision.Bootstrap { ... } // create a cluster, then call t.Join
//
// The Transport refuses non-members by default. transport.Options.Admit must admit them for HTTP,
// and the HTTP server must restrict them to Path.
//
// # Which node bootstraps
//
// A node is empty if it has only the state that a first boot creates.
//
//   - A node with data bootstraps if no seed knows a cluster, and all seeds have responded or have
//     had 10 s to respond.
//   - An empty node bootstraps only if it is the first seed, a majority of the seeds (including
//     itself) are empty and have the same list, and at most one seed is unreachable. That seed gets
//     10 s to respond.
//   - The first seed bootstraps alone if no other seed's name has resolved for 60 s. This covers a
//     configuration that was copied to a single machine, and nodes that are started one at a time.
//   - Discovery.ForceBootstrap lets an operator end any other wait.
//
// All other nodes log what they are waiting for, and join once a cluster exists. No node joins
// while the seeds report two clusters. A node that has data, or belongs to another cluster, cannot
// join until it is reset.
//
// # Why only one cluster forms
//
// Each node has one seed list, so two different lists cannot both have a majority of the same
// nodes. A first seed that has lost its disk, and would bootstrap again, learns of the existing
// cluster: a cluster that continues without it has at least two nodes, and at most one seed may be
// unreachable. Two kinds of cluster are not protected: one that has lost a majority of its disks,
// and one that still consists of a single other node.
//
// The seeds need not include all members. A node that a member has dialed therefore never
// bootstraps unless an operator forces it, and joins through that member instead. With fewer than
// three seeds, a node first waits 3 s for such a connection.
//
// Announcements travel in both directions, in the request and in the response. Of two nodes that
// could bootstrap at the same time, one therefore learns of the other before it decides.
// model_test.go checks all interleavings, and covers more scenarios with -thorough.
//
// # Files
//
//	announcement.go  what nodes send to each other
//	view.go          what a node has learned
//	rules.go         the decision, without clock, goroutines or locks
//	discovery.go     polling the seeds and answering requests
//	seeds.go         seeds that are standalone nodes, or members of another cluster
package bootstrap
