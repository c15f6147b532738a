package combination

// The zone of each node at the start, and after rezone. No three nodes are spread evenly in both.
const firstZones, laterZones = "aabc", "abcc"

func (n *node) setZone(zone byte) { n.Configure(n.config + "node_tags.az = " + string(zone) + "\n") }

// zones adds a fourth node, and changes the zones before one round. In that round, every queue with three replicas
// moves one, and a metadata voter is swapped soon afterwards.
func zones(p *plan) {
	configured("quorum_queue.member_placement_tag = az")(p)
	i := p.random.IntN(len(p.rounds) - 1)
	p.rounds[i].after = append(p.rounds[i].after, rezone)
	p.addCommand(&p.rounds[i+1], spreadReplicas)
	p.verify = append(p.verify, func(r *run) {
		r.await("zones", func() error {
			// The exceptions can leave the work queue with two replicas, or with replicas that repair must not move.
			if err := spreadReplicas(r, r.nodes[0]); err != nil ||
				r.has("quorum-size") || r.has("stream-size") || r.has("replace-replica") {
				return err
			}
			return r.cli(r.nodes[0], "queues", "check_if_zone_is_quorum_critical", "c")
		})
	})
}

func rezone(r *run) {
	defer r.begin(faulty)()
	defer r.begin(nodeDown)()
	for i, n := range r.nodes {
		if laterZones[i] != firstZones[i] {
			n.Stop()
			n.setZone(laterZones[i])
			n.Start()
		}
	}
}

func spreadReplicas(r *run, n *node) error {
	defer r.begin(interference)()
	err := r.cli(n, "queues", "spread_replicas", "--timeout", "30")
	if r.count(alarmed, span{r.now(), r.now()}) > 0 { // nothing moves during an alarm
		return nil
	}
	return err
}
