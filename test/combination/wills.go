package combination

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// This file has the MQTT clients that test wills and takeovers. Each client ID is used in only one round.

// reconciliation bounds how long after a heal a stale connection stays open.
const reconciliation = 15 * time.Second

// presence is one connection, which publishes that it is online and can have a will on the same topic.
type presence struct {
	id, name, topic  string
	node             int
	persistent, will bool
	willDelay        uint32

	conn                      mqttConn // set before accepted
	accepted, open, takenOver atomic.Bool
	drop                      func() // closes the socket, and waits for the connection's goroutine
	leaving, left             bool   // it has sent DISCONNECT, and the node has then closed it
}

func (p *plan) newPresence(topic, id, role string, node int) *presence {
	return &presence{id: id, name: id + role, topic: topic, node: node, persistent: pick(p, true, false),
		will: pick(p, true, true, false), willDelay: pick[uint32](p, 0, 0, 2), drop: func() {}}
}

func (c *presence) online() string  { return c.name + " online" }
func (c *presence) offline() string { return c.name + " offline" }

// start connects after a delay.
func (c *presence) start(r *run, delay time.Duration) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		time.Sleep(delay)
		r.note("%s ends: %v", c.name, c.serve(ctx, r))
		c.open.Store(false)
	})
	c.drop = func() {
		cancel()
		running.Wait()
	}
}

func (c *presence) serve(ctx context.Context, r *run) (err error) {
	p := mqtttest.Packet{ClientID: c.id, CleanStart: !c.persistent}
	if c.persistent {
		p.Properties = mqtttest.Properties{mqtttest.Int(mqtttest.SessionExpiry, 86400)}
	}
	if c.will {
		p.Will = &mqtttest.Packet{Topic: c.topic, Payload: c.offline(), QoS: 1,
			Properties: mqtttest.Properties{mqtttest.Int(mqtttest.WillDelay, c.willDelay)}}
	}
	r.note("%s connects to %s: persistent %t, will %v", c.name, r.node(c.node).name, c.persistent, p.Will)
	if c.conn, err = connectMQTT(ctx, r, r.node(c.node), p); err != nil {
		return err
	}
	r.note("%s is accepted", c.name)
	c.accepted.Store(true)
	c.open.Store(true)
	err = c.conn.write(mqtttest.Packet{Type: mqtttest.Publish, ID: 1, QoS: 1, Topic: c.topic, Payload: c.online()})
	for err == nil {
		p, err = c.conn.read(mqtttest.Puback)
	}
	c.takenOver.Store(p.Type == mqtttest.Disconnect && p.Code == 0x8E)
	return err
}

// leave withdraws the will of a connection that is still open.
func (c *presence) leave(r *run) {
	if c.open.Load() && c.conn.write(mqtttest.Packet{Type: mqtttest.Disconnect}) == nil {
		r.note("%s sends DISCONNECT", c.name)
		time.Sleep(slack)
		c.leaving, c.left = true, !c.open.Load() // during an alarm, the node may not have read it
	}
}

// moment returns a time from the first message of a round: as its fault strikes, or while it lasts.
func (p *plan) moment(round int) time.Duration {
	pause := min(p.rounds[round].pause, aftermath)
	return p.rounds[round].lead + pick(p, 0, slack, pause/2, pause-slack)
}

// wills connects a client to each node, and breaks some connections. Exactly those that end without DISCONNECT must
// have their will published.
func wills(p *plan) {
	const topic = device + "-wills"
	read := p.recordTopic(topic, "quorum")
	var all []*presence
	for node := range 3 {
		p.besideRounds("rabbitmq_mqtt", func(number int) bystander {
			c := p.newPresence(topic, fmt.Sprint(topic, number, "-", node), "", node)
			c.will, all = true, append(all, c)
			lifetime := pick(p, never, p.moment(number))
			return func(r *run) (begin, judge, stop func()) {
				c.start(r, 0)
				breaking := time.AfterFunc(never, c.drop)
				return func() { breaking.Reset(lifetime) }, func() { c.leave(r) }, func() { breaking.Stop(); c.drop() }
			}
		})
	}
	p.verify = append(p.verify, func(r *run) { r.judgeWills(all, read) })
}

// judgeWills checks connections that had no successor.
func (r *run) judgeWills(all []*presence, read func(*run) []string) {
	var due []string
	for _, c := range all {
		if c.will && c.accepted.Load() && !c.leaving {
			due = append(due, c.offline())
		}
	}
	r.await("will", func() error { return lacks("the queue "+all[0].topic, read(r), due) })
	published := read(r)
	for _, c := range all {
		r.judgeWithdrawal(c, published)
	}
}

func (r *run) judgeWithdrawal(c *presence, published []string) {
	if c.left && slices.Contains(published, c.offline()) {
		r.violate("will", "the will of %s was published, but it stayed connected until its DISCONNECT", c.name)
	}
}

// takeovers connects a client to each node, and again to another node during the fault. A client ID may have only
// one connection 15 s after a heal, and no will may follow a message of the newer connection.
func takeovers(p *plan) {
	const topic = device + "-takeovers"
	read := p.recordTopic(topic, "quorum")
	var pairs [][2]*presence
	for node := range 3 {
		p.besideRounds("rabbitmq_mqtt", func(number int) bystander {
			id, delay := fmt.Sprint(topic, number, "-", node), p.moment(number)
			older, newer := p.newPresence(topic, id, " old", node), p.newPresence(topic, id, " new", node+pick(p, 1, 2))
			pairs = append(pairs, [2]*presence{older, newer})
			return func(r *run) (begin, judge, stop func()) {
				older.start(r, 0)
				begin = func() {
					if older.accepted.Load() { // otherwise neither connection is the newer one
						newer.start(r, delay)
					}
				}
				return begin, func() { r.judgeTakeover(older, newer) }, func() { older.drop(); newer.drop() }
			}
		})
	}
	p.verify = append(p.verify, func(r *run) {
		published := read(r)
		for _, pair := range pairs {
			older, newer := pair[0], pair[1]
			if i := slices.Index(published, newer.online()); i >= 0 && slices.Contains(published[i:], older.offline()) {
				r.violate("will", "%q was published after %q", older.offline(), newer.online())
			}
			r.judgeWithdrawal(newer, published)
		}
	})
}

func (r *run) judgeTakeover(older, newer *presence) {
	switch {
	case older.open.Load() && newer.open.Load():
		r.violate("takeover", "%s has two connections %v after the heal", older.id, reconciliation)
	case older.open.Load() && newer.takenOver.Load():
		r.violate("takeover", "the older connection of %s has replaced the newer one", older.id)
	}
	older.leave(r)
	newer.leave(r)
}
