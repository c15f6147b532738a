package broker

import (
	"sync"
	"time"
)

// Alarm names a resource that is running low, using RabbitMQ's name for it.
type Alarm string

// The alarms, in the order in which connection.blocked names them.
const (
	DiskAlarm   Alarm = "disk"
	MemoryAlarm Alarm = "memory"
)

// alarmSources is a bit set of the reasons why an alarm is raised. 0 means that it is not raised.
type alarmSources uint8

const (
	sourceMonitor alarmSources = 1 << iota // the resource is low; see SetAlarm
	sourceManual                           // see ForceAlarm
	sourcePeer                             // another cluster node has raised the alarm
	sourceStreams                          // see SetStreamsBlocked
)

// alarms holds the conditions that currently block publishers.
type alarms struct {
	mu              sync.Mutex // guards the following fields; subscribers are called with it held
	raised          map[Alarm]alarmSources
	since           [2]time.Time          // when each alarm was raised; see index
	metadataLagging bool                  // see SetMetadataLagging
	subscribers     []func(reason string) // see OnAlarm
	onLocalChange   func()                // nil on a standalone node

	budgets MemoryBudgets
}

// SetAlarm raises or clears an alarm. While any alarm is raised, publishers are blocked. Consumers
// continue to receive and acknowledge messages, so that the queues can drain.
func (b *Broker) SetAlarm(a Alarm, raised bool) { b.setAlarm(a, sourceMonitor, raised) }

// ForceAlarm raises or clears an alarm manually, to test how clients behave. It is independent of
// SetAlarm: an alarm stays raised until both have cleared it.
func (b *Broker) ForceAlarm(a Alarm, raised bool) { b.setAlarm(a, sourceManual, raised) }

// SetPeerAlarm records whether another cluster node has raised an alarm.
func (b *Broker) SetPeerAlarm(a Alarm, raised bool) { b.setAlarm(a, sourcePeer, raised) }

// OnLocalAlarm sets the function that is called when an alarm of this node may have changed.
func (b *Broker) OnLocalAlarm(changed func()) {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	b.alarms.onLocalChange = changed
}

// LocalAlarms returns the alarms that this node has raised itself.
func (b *Broker) LocalAlarms() map[Alarm]bool {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	local := map[Alarm]bool{}
	for a, sources := range b.alarms.raised {
		local[a] = sources&^sourcePeer != 0
	}
	return local
}

func (b *Broker) setAlarm(a Alarm, source alarmSources, raised bool) {
	s := &b.alarms
	s.mu.Lock()
	if onChange := s.onLocalChange; onChange != nil && source != sourcePeer {
		defer onChange() // runs after mu is released
	}
	defer s.mu.Unlock()
	before := s.raised[a]
	s.raised[a] = before &^ source
	if raised {
		s.raised[a] |= source
	}
	if (before == 0) == (s.raised[a] == 0) {
		return
	}
	if raised {
		s.since[s.index(a)] = b.opt.Clock.Now()
		b.Event("alarm.set", stringHeader("source", string(a)), stringHeader("node", b.opt.NodeName))
		b.opt.Logger.Warn("resource alarm set; publishers are blocked until it clears", "alarm", string(a))
	} else {
		b.Event("alarm.cleared", stringHeader("source", string(a)), stringHeader("node", b.opt.NodeName))
		b.opt.Logger.Info("resource alarm cleared", "alarm", string(a))
	}
	s.notifyLocked()
}

// SetTransientBodyLimit limits the total size, in bytes, of the transient message bodies in memory.
// Bodies beyond the limit are written to the log. With 0, only the per-queue limits apply.
func (b *Broker) SetTransientBodyLimit(limit int64) { b.memory.SetLimit(limit) }

// OnAlarm adds a function that is called whenever the alarms change, and calls it once immediately.
// Each front end subscribes for the lifetime of the broker. The argument is the reason for
// connection.blocked, or empty if publishers may continue. Calls never overlap, and the function must
// not block.
func (b *Broker) OnAlarm(notify func(reason string)) {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	b.alarms.subscribers = append(b.alarms.subscribers, notify)
	notify(b.alarms.reasonLocked())
}

// Alarms lists the alarms that are raised.
func (b *Broker) Alarms() []Alarm {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	return b.alarms.listLocked()
}

// index returns an alarm's index in since.
func (*alarms) index(a Alarm) int {
	if a == DiskAlarm {
		return 0
	}
	return 1
}

// alarmSince returns the time at which an alarm was raised.
func (b *Broker) alarmSince(a Alarm) time.Time {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	return b.alarms.since[b.alarms.index(a)]
}

func (s *alarms) listLocked() (list []Alarm) {
	for _, a := range []Alarm{DiskAlarm, MemoryAlarm} {
		if s.raised[a] != 0 {
			list = append(list, a)
		}
	}
	return list
}

// SetMetadataLagging blocks publishers while this node lags behind the cluster's metadata. The node
// could otherwise drop a message as unroutable although its queue has been declared.
func (b *Broker) SetMetadataLagging(lagging bool) {
	b.alarms.mu.Lock()
	defer b.alarms.mu.Unlock()
	b.alarms.metadataLagging = lagging
	b.alarms.notifyLocked()
}

func (s *alarms) notifyLocked() {
	reason := s.reasonLocked()
	for _, notify := range s.subscribers {
		notify(reason)
	}
}

// reasonLocked returns why publishers are blocked, or "" if they are not.
func (s *alarms) reasonLocked() string {
	reason := ""
	if s.metadataLagging {
		reason = "node is catching up with the cluster metadata"
	}
	for _, a := range s.listLocked() {
		if reason == "" {
			reason = "low on " + string(a)
		} else {
			reason += " & " + string(a)
		}
	}
	return reason
}
