package combination

import (
	"slices"
	"time"
)

const (
	workerUser      = "worker"
	workerAccess    = "permissions/%2F/" + workerUser
	revocationDelay = time.Second     // as promised in the manual
	catchUpTime     = 5 * time.Second // after a fault
)

// forWorker returns the node as workers use it. They need their own user if they alone are to lose access.
func (r *run) forWorker(n *node) *node {
	if !r.has("revoke-access") {
		return n
	}
	return &node{Node: n.Node, name: n.name, user: workerUser}
}

// revokeAccess revokes the workers' permission while they have unacknowledged messages, and grants it again after the
// next round, so that new messages arrive in between.
func revokeAccess(p *plan) {
	i := p.random.IntN(len(p.rounds) - 1)
	first, second := &p.rounds[i], &p.rounds[i+1]
	first.working, second.working = true, true
	if p.has("queue") && !p.has("consume-no-ack") {
		for _, m := range first.messages[:3] {
			if !m.transient || !p.has("consume-mqtt") { // QoS 0 has no acknowledgement
				m.reactions = slices.Insert(m.reactions, 0, ignore)
			}
		}
	}
	grant := func(r *run) { r.define("PUT", workerAccess, object{"configure": ".*", "write": ".*", "read": ".*"}) }
	p.prepare = append(p.prepare, func(r *run) {
		r.define("PUT", "users/"+workerUser, object{"password": workerUser, "tags": ""})
	}, grant)
	method, body := "PUT", object{"configure": ".*", "write": ".*", "read": "^$"}
	if pick(p, true, false) {
		method, body = "DELETE", nil
	}
	end := func() {}
	p.addCommand(first, func(r *run, n *node) error {
		time.Sleep(slack)
		err := r.request(n, method, workerAccess, body)
		if err == nil {
			time.Sleep(revocationDelay)
			end = r.begin(noAccess)
		}
		return err
	})
	second.after = append(second.after, func(*run) { end() }, grant)
}

// deliveredWithoutAccess excuses only a node that may not have learned of the revocation yet.
func (l *ledger) deliveredWithoutAccess(e *entry) bool {
	isolated := func(t time.Duration) bool { return l.has(isolates) && l.count(faulty, span{t - catchUpTime, t}) > 0 }
	for _, s := range l.events[noAccess] {
		for _, d := range e.deliveries {
			if s.from < d.at && d.at < s.to && !(isolated(s.from) && isolated(d.at)) {
				return true
			}
		}
	}
	return false
}
