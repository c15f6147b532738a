package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/cluster/transport"
	"github.com/leveretmq/leveret/persistence"
)

// A cluster that is restored from a cluster backup is a copy, whose original may still run with the same secret and
// the same node names. The copy has its own cluster ID, and no addresses. At their first start its members meet, and
// store their addresses before they load the definitions.
//
// Invariant: an address is stored only after a member of the copy has responded there. Any other address gets nothing
// but a request to meetPath, which changes nothing in another cluster.

// MakeCopy rewrites the metadata of a stopped node for a copy with the given cluster ID; see broker.CopyDefinitions.
// isMember is false for a standalone node.
func MakeCopy(store persistence.Meta, id string, renames map[string]string) (isMember bool, _ []string, _ error) {
	stored, err := loadState(store)
	if err != nil {
		return false, nil, err
	}
	definitions, warnings := broker.CopyDefinitions(stored.definitions, id, renames)
	cs := storeChanges(definitions)
	for nodeID := range stored.peerGenerations { // they describe the original's disks
		cs = append(cs, persistence.Change{Key: peerGenerationKey(nodeID)})
	}
	if err = store.Commit(cs); err != nil || stored.clusterID == "" {
		return false, warnings, err
	}
	return true, warnings, identity{id, stored.nodeID}.store(store, nil)
}

// LacksAddresses reports whether the node is a member of a copy, and has yet to meet the other members.
func LacksAddresses(o Options) bool {
	force, _ := readForce(o.FS) // Open reports both errors
	stored, err := loadState(o.Store)
	return err == nil && stored.lacksAddresses() && needsOthers(force, stored.members())
}

func needsOthers(force string, members []meta.Node) bool {
	return force != ForceAlone && len(members) > 1
}

func (s *storedState) lacksAddresses() bool {
	own := s.definitions.Nodes[s.nodeID]
	return s.clusterID != "" && own != nil && own.Address == ""
}

// meetPath is the endpoint that returns a meetResponse.
const meetPath = "/meet"

type meetResponse struct {
	NodeID  uint64
	Address string     // as the node advertises it
	Callers []string   // see meeting
	Met     bool       // the node has stored the addresses of all members
	Peers   []PeerInfo // valid if Met is set
}

// meeting finds the other members of a copy.
type meeting struct {
	node    *Node // its mu guards the fields below
	pending bool
	callers []string // the addresses of the members that have asked this node, so that one common seed suffices
}

// checkSameCluster returns an error if a request names another cluster than this node's.
func (n *Node) checkSameCluster(r *http.Request) error {
	if theirs, own := r.URL.Query().Get("cluster"), n.clusterID(); theirs != "" && theirs != own {
		return fmt.Errorf("%s belongs to cluster %q, not to %q; restored nodes form a cluster only if all come from "+
			"the same backup, with the same --rename options", n.opt.Name, own, theirs)
	}
	return nil
}

func (mt *meeting) handleMeet(r *http.Request) (*meetResponse, error) {
	n := mt.node
	if err := n.checkSameCluster(r); err != nil {
		return nil, err
	}
	hello := callerOf(r)
	n.mu.Lock()
	if mt.pending && !slices.Contains(mt.callers, hello.Address) {
		mt.callers = append(mt.callers, hello.Address)
	}
	resp := &meetResponse{NodeID: n.self.nodeID, Address: n.opt.Address, Callers: mt.callers, Met: !mt.pending}
	n.mu.Unlock()
	resp.Peers = n.Peers()
	return resp, nil
}

// meetMembers waits until a member of a copy has the addresses of all members, and stores them.
func (mt *meeting) meetMembers(ctx context.Context) error {
	n := mt.node
	if !mt.pending { // only this goroutine writes it
		return nil
	}
	found := map[uint64]string{}
	if needsOthers(n.force, n.members) {
		if err := n.awaitRestored(ctx, func() error { return mt.findMembers(ctx, found) }); err != nil {
			return err
		}
	}
	found[n.self.nodeID] = n.opt.Address
	for i := range n.members {
		n.members[i].Address = found[n.members[i].ID]
	}
	if err := n.self.store(n.opt.Store, n.members); err != nil {
		return err
	}
	n.updatePeers(n.members)
	n.mu.Lock()
	defer n.mu.Unlock()
	mt.pending, mt.callers = false, nil
	return nil
}

// findMembers asks the seeds, and the addresses that members name, and enters the members in found. The error
// says which are missing, and why.
func (mt *meeting) findMembers(ctx context.Context, found map[uint64]string) error {
	n := mt.node
	clear(found)
	var errs []error
	asked := []string{n.opt.Address}
	for next := mt.meetingPoints(); len(next) > 0; {
		round := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(next))),
			func(address string) bool { return slices.Contains(asked, address) })
		asked, next = append(asked, round...), nil
		responses, err := mt.askToMeet(ctx, round)
		errs = append(errs, err)
		for i, got := range responses {
			if got == nil {
				continue
			}
			next = append(append(next, got.Address), got.Callers...)
			if got.Address != round[i] { // the host in the node's name may be that of the original
				continue
			}
			if found[got.NodeID] = got.Address; got.Met {
				for _, p := range got.Peers {
					found[p.ID] = p.Address
				}
				return nil
			}
		}
	}
	at := slices.IndexFunc(n.members, func(m meta.Node) bool { return found[m.ID] == "" && m.ID != n.self.nodeID })
	if at < 0 {
		return nil
	}
	return errors.Join(fmt.Errorf("restore %s and start it, and check that cluster.seeds and the hosts in the node names "+
		"lead to the restored nodes", n.members[at].Name), errors.Join(errs...))
}

// meetingPoints returns the addresses at which the search begins. A cluster that was formed with join_cluster has no
// seeds, but its nodes normally use the same port.
func (mt *meeting) meetingPoints() []string {
	n := mt.node
	n.mu.Lock()
	all := slices.Concat(n.opt.Seeds, mt.callers)
	n.mu.Unlock()
	_, port, _ := net.SplitHostPort(n.opt.Address)
	for _, m := range n.members {
		if _, host, ok := strings.Cut(m.Name, "@"); ok && len(n.opt.Seeds) == 0 {
			all = append(all, net.JoinHostPort(host, port))
		}
	}
	return all
}

// askToMeet returns the response from each address, or nil if no other member of this cluster is there.
func (mt *meeting) askToMeet(ctx context.Context, addresses []string) ([]*meetResponse, error) {
	n := mt.node
	ctx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
	defer cancel()
	responses, errs := make([]*meetResponse, len(addresses)), make([]error, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() {
			got, err := callMember[meetResponse](ctx, n.transport, address, meetPath+n.self.query())
			if err == nil {
				responses[i] = &got
			} else if r, ok := errors.AsType[*transport.Refusal](err); !ok || r.Reason != transport.ReasonSelfDial {
				errs[i] = fmt.Errorf("%s: %w", address, err)
			}
		})
	}
	wg.Wait()
	return responses, errors.Join(errs...)
}
