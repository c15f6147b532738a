package server

import (
	"cmp"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/diskwait"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/internal/sysmem"
	"github.com/leveretmq/leveret/persistence"
)

// Watermarks holds the thresholds of the memory and disk alarms. As in RabbitMQ, publishers are
// blocked while an alarm is raised. All values are in bytes, and 0 means no limit.
type Watermarks struct {
	// Memory is the memory use of the process above which the memory alarm is raised.
	Memory int64
	// DiskFree is the free space on the disk of Options.DataDir below which the disk alarm is
	// raised.
	DiskFree int64
	// Bodies limits the total size of the transient message bodies that are kept in memory. Further
	// bodies are written to disk, so that queues without consumers do not trigger the memory alarm.
	// RabbitMQ calls this paging.
	Bodies int64
}

// monitorInterval is the time between two checks of memory and disk space.
const monitorInterval = time.Second

// resourceMonitor raises and clears the memory and disk alarms, and detects system suspends. Its
// function fields let tests replace the machine.
type resourceMonitor struct {
	mu         iolock.Mutex // guards marks, memoryHigh, diskLow and saving, and serializes checks
	marks      Watermarks
	started    sync.Once
	memoryUsed func() int64          // in bytes
	diskFree   func() (int64, error) // in bytes
	diskFull   func() bool           // reports whether the log has run out of space
	setLowDisk func(low bool)        // makes the log release the space that it does not need
	regrowth   func() int64          // the bytes that the log takes back after setLowDisk(false)
	setAlarm   func(a broker.Alarm, raised bool)
	log        *slog.Logger
	dir        string // the data directory, for log lines
	memoryHigh bool   // memory use was above its watermark at the last check
	diskLow    bool   // free space was below its watermark at the last check
	saving     bool   // the last argument of setLowDisk

	lastSuspendTime time.Duration                          // suspendTime at the last check
	suspendTime     func(last time.Duration) time.Duration // see totalSuspendTime
	onResume        func(after time.Duration)              // called after each suspend
}

// run checks the watermarks and looks for system suspends every monitorInterval, until stop is
// closed.
func (m *resourceMonitor) run(stop <-chan struct{}) {
	tick := time.NewTicker(monitorInterval)
	defer tick.Stop()
	m.lastSuspendTime = m.suspendTime(0)
	for {
		m.check()
		m.checkSuspend()
		select {
		case <-tick.C:
		case <-stop:
			return
		}
	}
}

// checkSuspend calls onResume if the machine was suspended since the last check, because the
// broker's timers did not run during that time.
func (m *resourceMonitor) checkSuspend() {
	if now := m.suspendTime(m.lastSuspendTime); now-m.lastSuspendTime >= time.Second {
		m.onResume(now - m.lastSuspendTime)
		m.lastSuspendTime = now
	}
}

// check compares memory and disk with the watermarks and sets the alarms.
func (m *resourceMonitor) check() {
	m.mu.Lock()
	defer m.mu.Unlock()
	high := false
	if m.marks.Memory > 0 {
		used := m.memoryUsed()
		high = used > m.marks.Memory
		m.logTransition(&m.memoryHigh, high, "vm_memory_high_watermark "+either(high, "set", "clear"),
			"used", used, "allowed", m.marks.Memory)
	}
	m.setAlarm(broker.MemoryAlarm, high)
	low, saving := false, false
	if m.marks.DiskFree > 0 {
		low, saving = m.diskLow, m.saving // a failed read changes nothing
		if free, err := m.diskFree(); err == nil {
			low = free < m.marks.DiskFree
			// If the log took its space back too early, it would raise the alarm again every other second.
			saving = low || m.saving && free-m.regrowth() < m.marks.DiskFree
			m.logTransition(&m.diskLow, low, "Free disk space is "+either(low, "insufficient", "sufficient"),
				"free", free, "limit", m.marks.DiskFree, "folder", m.dir)
		}
	}
	m.saving = saving
	m.setLowDisk(saving) // otherwise the log's spare files could keep the alarm raised
	m.setAlarm(broker.DiskAlarm, low || m.diskFull())
}

// logTransition logs msg if the state has changed, and records the new state. The messages start as
// RabbitMQ's do.
func (m *resourceMonitor) logTransition(before *bool, now bool, msg string, attrs ...any) {
	if *before == now {
		return
	}
	*before = now
	m.log.Warn(msg, attrs...)
}

func either(cond bool, ifTrue, ifFalse string) string {
	if cond {
		return ifTrue
	}
	return ifFalse
}

// watermarks returns the current watermarks.
func (m *resourceMonitor) watermarks() Watermarks {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.marks
}

// freeSpace reads the free space of a disk that may hang.
type freeSpace struct {
	reads diskwait.Group
	last  atomic.Pointer[int64] // in bytes; nil means unknown
}

// read returns the free space of a disk, or its last known value if the disk does not respond.
func (f *freeSpace) read(disk persistence.FS) (int64, error) {
	err, _ := diskwait.Read(&f.reads, func() error {
		free, err := disk.Free()
		if err == nil {
			f.last.Store(&free)
		}
		return err
	})
	if free := f.last.Load(); free != nil && err == nil {
		return *free, nil
	}
	return 0, cmp.Or(err, os.ErrDeadlineExceeded)
}

// startMonitor sets up the resource monitor, and starts it if the options contain watermarks.
func (s *Server) startMonitor() {
	s.monitor.memoryUsed, s.monitor.setAlarm = sysmem.Used, func(a broker.Alarm, raised bool) {
		if s.broker.Alarms.Set(a, raised); raised && a == broker.MemoryAlarm {
			s.stores.ReleaseMemory() // a stream otherwise waits for more messages, which the alarm blocks
		}
	}
	if used := s.opt.Trial.MemoryUsed; used != nil {
		s.monitor.memoryUsed = used
	}
	s.monitor.log, s.monitor.dir = s.opt.Logger, s.opt.DataDir
	s.monitor.suspendTime, s.monitor.onResume = totalSuspendTime, func(after time.Duration) {
		if s.opt.Clock == (clocks.System{}) {
			s.broker.AdjustForSuspend(after)
		}
	}
	s.monitor.diskFree = func() (int64, error) { return s.freeSpace.read(s.disk()) }
	s.monitor.diskFull = func() bool { return s.log != nil && s.log.Full() }
	s.monitor.setLowDisk = func(low bool) {
		if s.log != nil {
			s.log.SetLowDisk(low)
		}
	}
	s.monitor.regrowth = func() int64 {
		if s.log == nil {
			return 0
		}
		return s.log.PreallocationSize()
	}
	if s.opt.Watermarks != (Watermarks{}) {
		s.SetWatermarks(s.opt.Watermarks)
	}
}

// SetConsumerTimeout changes the consumer timeout of the running node, also for existing queues.
// Unlike in Options.ConsumerTimeout, 0 means no timeout.
func (s *Server) SetConsumerTimeout(d time.Duration) { s.broker.SetConsumerTimeout(d) }

// minWorkingWatermark is about what an idle node uses. Operators set a lower watermark to block publishers, which must
// neither drop the state of clients nor refuse consumers.
const minWorkingWatermark = 16 << 20

// SetWatermarks changes the watermarks of the running node. When it returns, the alarms reflect the
// new values. An in-memory node ignores DiskFree.
func (s *Server) SetWatermarks(m Watermarks) {
	if s.opt.DataDir == "" {
		m.DiskFree = 0
	}
	s.broker.SetTransientBodyLimit(m.Bodies)
	if m.Memory > 0 && m.Memory < minWorkingWatermark {
		s.broker.Budgets.SetBufferLimits(m.Memory)
	} else {
		s.broker.Budgets.SetWatermark(m.Memory)
	}
	s.monitor.mu.Lock()
	s.monitor.marks = m
	s.monitor.memoryHigh, s.monitor.diskLow = false, false // log an alarm again if it persists under the new limits
	s.monitor.mu.Unlock()
	s.monitor.check()
	s.monitor.started.Do(func() { s.wg.Go(func() { s.monitor.run(s.stopped) }) }) // exits at shutdown
}
