package group

import "github.com/leveretmq/leveret/internal/quota"

// Offsets and members have separate totals, so that abandoned groups cannot keep the members of others from rejoining.

const (
	groupOverhead = 1024 // about the memory of a group without members and offsets
	// storedCopies is how often memory holds a stored value: here, and in the state of the group stream.
	storedCopies = 2
)

// report updates the ledger. mu must be held.
func (c *Coordinator) report() {
	offsets := int64(storedCopies*c.offsetBytes + groupOverhead*len(c.groups))
	members := int64(c.memberBytes + c.storedMemberBytes)
	if c.hasEnded() {
		offsets, members = 0, 0
	}
	c.opt.Quotas.Add(quota.KafkaOffsets, c.opt.VHost, offsets-c.reportedOffsets)
	c.opt.Quotas.Add(quota.KafkaMembers, c.opt.VHost, members-c.reportedMembers)
	c.reportedOffsets, c.reportedMembers = offsets, members
}

// admit returns ErrLimit unless the virtual host's share of a node's total has room for n more bytes. Overdue groups
// give way to new offsets. g is nil for a new group. mu must be held.
func (c *Coordinator) admit(kind quota.Kind, g *group, name string, n int) (err error) {
	fits := func() bool {
		c.report()
		err = c.opt.Quotas.Check(kind, c.opt.VHost, int64(n))
		return err == nil
	}
	if fits() || kind == quota.KafkaOffsets && c.makeRoom(g, fits) {
		return nil
	}
	return c.limitReached(name, err.Error())
}

// giveWay deletes overdue groups while other virtual hosts need their memory.
func (c *Coordinator) giveWay() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.makeRoom(nil, func() bool {
		c.report()
		return c.hasEnded() || c.opt.Quotas.Excess(quota.KafkaOffsets, c.opt.VHost) == 0
	})
}
