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
	sourceMonitor alarmSources = 1 << iota // the resource is low; see Alarms.Set
	sourceManual                           // see Alarms.Force
	sourcePeer                             // another cluster node has raised the alarm
	sourceStreams                          // see SetStreamsBlocked
)

// Alarms holds the conditions that currently block publishers.
type Alarms struct {
	onDiskAlarm func() // called when that alarm is raised; must not block
	opt         *Options
	events      *events

	mu              sync.Mutex // guards the following fields; subscribers are called with it held
	raised          map[Alarm]alarmSources
	since           [2]time.Time          // when each alarm was raised; see index
	metadataLagging bool                  // see SetMetadataLagging
	subscribers     []func(reason string) // see Alarms.OnChange
	onLocalChange   func()                // nil on a standalone node
}

// Set raises or clears an alarm. While any alarm is raised, publishers are blocked. Consumers
// continue to receive and acknowledge messages, so that the queues can drain.
func (s *Alarms) Set(a Alarm, raised bool) { s.set(a, sourceMonitor, raised) }

// Force raises or clears an alarm manually, to test how clients behave. It is independent of
// Alarms.Set: an alarm stays raised until both have cleared it.
func (s *Alarms) Force(a Alarm, raised bool) { s.set(a, sourceManual, raised) }

// SetPeer records whether another cluster node has raised an alarm.
func (s *Alarms) SetPeer(a Alarm, raised bool) { s.set(a, sourcePeer, raised) }

// OnLocalChange sets the function that is called when an alarm of this node may have changed.
func (s *Alarms) OnLocalChange(changed func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onLocalChange = changed
}

// Local returns the alarms that this node has raised itself.
func (s *Alarms) Local() map[Alarm]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	local := map[Alarm]bool{}
	for a, sources := range s.raised {
		local[a] = sources&^sourcePeer != 0
	}
	return local
}

func (s *Alarms) set(a Alarm, source alarmSources, raised bool) {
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
		s.since[s.index(a)] = s.opt.Clock.Now()
		s.events.emit("alarm.set", stringHeader("source", string(a)), stringHeader("node", s.opt.NodeName))
		s.opt.Logger.Warn("resource alarm set; publishers are blocked until it clears", "alarm", string(a))
		if a == DiskAlarm && s.onDiskAlarm != nil {
			s.onDiskAlarm()
		}
	} else {
		s.events.emit("alarm.cleared", stringHeader("source", string(a)), stringHeader("node", s.opt.NodeName))
		s.opt.Logger.Info("resource alarm cleared", "alarm", string(a))
	}
	s.notifyLocked()
}

// OnChange adds a function that is called whenever the alarms change, and calls it once immediately.
// Each front end subscribes for the lifetime of the broker. The argument is the reason for
// connection.blocked, or empty if publishers may continue. Calls never overlap, and the function must
// not block.
func (s *Alarms) OnChange(notify func(reason string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subscribers = append(s.subscribers, notify)
	notify(s.reasonLocked())
}

// Raised lists the alarms that are raised.
func (s *Alarms) Raised() []Alarm {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listLocked()
}

// index returns an alarm's index in since.
func (*Alarms) index(a Alarm) int {
	if a == DiskAlarm {
		return 0
	}
	return 1
}

// Since returns the time at which an alarm was raised.
func (s *Alarms) Since(a Alarm) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.since[s.index(a)]
}

func (s *Alarms) listLocked() (list []Alarm) {
	for _, a := range []Alarm{DiskAlarm, MemoryAlarm} {
		if s.raised[a] != 0 {
			list = append(list, a)
		}
	}
	return list
}

// SetMetadataLagging blocks publishers while this node lags behind the cluster's metadata. The node
// could otherwise drop a message as unroutable although its queue has been declared.
func (s *Alarms) SetMetadataLagging(lagging bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metadataLagging = lagging
	s.notifyLocked()
}

func (s *Alarms) notifyLocked() {
	reason := s.reasonLocked()
	for _, notify := range s.subscribers {
		notify(reason)
	}
}

// reasonLocked returns why publishers are blocked, or "" if they are not.
func (s *Alarms) reasonLocked() string {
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

// SetStreamsBlocked raises or clears the disk alarm for segment files that cannot be written; see
// stream.Options.OnBlocked.
func (s *Alarms) SetStreamsBlocked(blocked bool) { s.set(DiskAlarm, sourceStreams, blocked) }
