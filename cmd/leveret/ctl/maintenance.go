package ctl

import "net/http"

// listenerCommands returns the commands that suspend and resume the client listeners.
func listenerCommands() []command {
	return []command{
		{
			use:   "suspend_listeners",
			short: "Stop accepting client connections; existing connections stay open",
			do: func(r *run) error {
				return r.runMaintenance("suspend_listeners",
					"Will suspend client connection listeners on node %s. The node will no longer accept client "+
						"connections!")
			},
		},
		{use: "resume_listeners", short: "Resume accepting client connections", do: func(r *run) error {
			return r.runMaintenance("resume_listeners",
				"Will resume client connection listeners on node %s. The node will now accept client connections")
		}},
	}
}

// upgradeCommands returns the commands of rabbitmq-upgrade.
func upgradeCommands() []command {
	return []command{
		targetSizeCommand,
		{
			use:   "await_online_quorum_plus_one",
			short: "Wait until all quorum queues and the metadata store would keep their quorum without this node",
			long: "Run this command before you stop a node in a rolling upgrade. " + launchHelp +
				" Its default timeout is 120 seconds.",
			example: "await_online_quorum_plus_one --timeout 300",
			do: func(r *run) error {
				return r.awaitReplicas("node-is-quorum-critical",
					"Will wait for a quorum + 1 of nodes to be online for all quorum queues for %s seconds...",
					"no quorum + 1 online replicas came online for at least some quorum queues")
			},
		},
		{
			use:   "await_online_synchronized_mirror",
			short: "Wait until all mirrored classic queues would keep their quorum without this node",
			long:  launchHelp + " Its default timeout is 120 seconds.",
			do: func(r *run) error {
				return r.awaitReplicas("node-is-mirror-sync-critical",
					"Will wait for a synchronised mirror be online for all classic mirrored queues for %s seconds...",
					"no synchronised mirror came online for at least some classic mirrored queues")
			},
		},
		drainCommand,
		{use: "revive", short: "Take the node out of maintenance mode", example: "revive", do: func(r *run) error {
			return r.runMaintenance("revive",
				"Will put node %s back into regular operating mode. The node will again serve client "+
					"traffic and host primary queue replicas.")
		}},
		{use: "post_upgrade", short: "Spread queue leaders evenly across nodes after an upgrade", do: postUpgrade},
		helpCommand,
	}
}

// runMaintenance prints a banner and runs a control command that has no result.
func (r *run) runMaintenance(name, banner string) error {
	r.banner(banner, r.nodeName())
	_, err := r.control(http.MethodPost, name, nil)
	return err
}

// awaitReplicas waits until the given check confirms that a majority remains without this node. It
// does not apply to a standalone node. timeoutText is the message for a timeout.
func (r *run) awaitReplicas(check, banner, timeoutText string) error {
	// A preStop hook calls RabbitMQ's tool with a timeout of days, and must not keep a pod that cannot start.
	if _, err := r.fetchName(); err != nil && r.asRabbitMQ {
		return err
	}
	start, err := r.awaitBroker(120)
	if e, ok := err.(*Exit); ok && e.Code == exitTimeout {
		e.Code = exitUnavailable // as for the timeout below
	}
	if err != nil {
		return err
	}
	r.banner(banner, r.timeoutText(0))
	if nodes, err := r.names("nodes"); err != nil || len(nodes) > 1 {
		if err != nil {
			return err
		}
		if r.awaitSince(start, func() bool {
			_, err := r.call(http.MethodGet, "health/checks/"+check, nil)
			return err == nil
		}) != nil {
			return failed(exitUnavailable, "time is up, "+timeoutText)
		}
		return nil
	}
	r.printValue(Table{{"message", singleNodeMessage}, {"result", "ok"}},
		"Target node seems to be the only one in a single node cluster, the command does not apply")
	return nil
}

// maintenanceStatus returns the maintenance state in RabbitMQ's words.
func (f *nodeInfo) maintenanceStatus() string {
	if f.BeingDrained {
		return "marked for maintenance"
	}
	return "not under maintenance"
}
