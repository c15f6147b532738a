package server

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/broker"
)

// fakeMachine supplies a resourceMonitor's measurements and records the alarms that it sets.
type fakeMachine struct {
	mu              sync.Mutex // guards the fields below
	used, freeBytes int64
	err             error
	full            bool
	lowDisk         bool
	alarms          map[broker.Alarm]bool
	suspendedFor    time.Duration // total since boot
	resumes         []time.Duration
}

func (m *fakeMachine) suspended(time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.suspendedFor
}

func (m *fakeMachine) onResume(after time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resumes = append(m.resumes, after)
}

func (m *fakeMachine) memory() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used
}

func (m *fakeMachine) free() (int64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.freeBytes, m.err
}

func (m *fakeMachine) isFull() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.full
}

func (m *fakeMachine) setLowDisk(low bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lowDisk = low
}

func (m *fakeMachine) setAlarm(a broker.Alarm, raised bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alarms[a] = raised
}

func (m *fakeMachine) change(used, left int64, full bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used, m.freeBytes, m.full, m.err = used, left, full, err
}

func TestMonitorSetsAlarms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := &fakeMachine{alarms: map[broker.Alarm]bool{}}
		w := &resourceMonitor{marks: Watermarks{Memory: 50, DiskFree: 60}, memoryUsed: m.memory, diskFree: m.free,
			diskFull: m.isFull, setLowDisk: m.setLowDisk, regrowth: func() int64 { return 0 }, setAlarm: m.setAlarm,
			log: slog.New(slog.NewTextHandler(&log, nil)), dir: "d", suspendTime: m.suspended, onResume: m.onResume}
		stop := make(chan struct{})
		go w.run(stop)
		defer close(stop)
		for _, k := range []struct {
			used, left int64
			full       bool
			err        error
			want       string
		}{
			{10, 100, false, nil, "map[disk:false memory:false]"},
			{51, 100, false, nil, "map[disk:false memory:true]"},
			{50, 59, false, nil, "map[disk:true memory:false]"},
			{50, 59, false, errors.New("gone"), "map[disk:true memory:false]"},
			{50, 60, true, nil, "map[disk:true memory:false]"},
			{50, 60, false, errors.New("gone"), "map[disk:false memory:false]"},
		} {
			m.change(k.used, k.left, k.full, k.err)
			time.Sleep(monitorInterval)
			synctest.Wait()
			m.mu.Lock()
			if low := k.left < 60; m.lowDisk != low {
				t.Errorf("with %d bytes free, low-disk mode is %v", k.left, m.lowDisk)
			}
			if got := fmt.Sprint(m.alarms); got != k.want {
				t.Errorf("alarms %s, want %s", got, k.want)
			}
			m.mu.Unlock()
		}
		for _, want := range []string{`msg="vm_memory_high_watermark set" used=51 allowed=50`,
			`msg="vm_memory_high_watermark clear" used=50 allowed=50`,
			`msg="Free disk space is insufficient" free=59 limit=60 folder=d`} {
			if strings.Count(log.String(), want) != 1 {
				t.Errorf("want exactly one log line with %s:\n%s", want, log.String())
			}
		}
	})
}

// The log's preallocated files alone take the disk below its limit.
func TestDiskAlarmDoesNotFlap(t *testing.T) {
	const limit, preallocated = 60, 20
	m := &fakeMachine{alarms: map[broker.Alarm]bool{}}
	w := &resourceMonitor{marks: Watermarks{DiskFree: limit}, diskFree: m.free, diskFull: m.isFull,
		setLowDisk: m.setLowDisk, regrowth: func() int64 { return preallocated }, setAlarm: m.setAlarm,
		log: slog.New(slog.DiscardHandler)}
	check := func(free int64) (alarm bool) {
		if !m.lowDisk {
			free -= preallocated
		}
		m.change(0, free, false, nil)
		w.check()
		return m.alarms[broker.DiskAlarm]
	}
	if got := fmt.Sprint(check(70), check(70), check(70), check(79)); got != "true false false false" || !m.lowDisk {
		t.Errorf("near the limit, the alarm is %s, and low-disk mode is %v", got, m.lowDisk)
	}
	if got := fmt.Sprint(check(80), check(80)); got != "false false" || m.lowDisk {
		t.Errorf("with enough space, the alarm is %s, and low-disk mode is %v", got, m.lowDisk)
	}
}

// TestMonitorDetectsSuspend checks that each system suspend is reported exactly once.
func TestMonitorDetectsSuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fakeMachine{alarms: map[broker.Alarm]bool{}, suspendedFor: time.Hour} // before the node started
		w := &resourceMonitor{memoryUsed: m.memory, diskFree: m.free, diskFull: m.isFull, setLowDisk: m.setLowDisk,
			setAlarm: m.setAlarm, suspendTime: m.suspended, onResume: m.onResume,
			log: slog.New(slog.DiscardHandler)}
		stop := make(chan struct{})
		go w.run(stop)
		defer close(stop)
		for _, sum := range []time.Duration{time.Hour, 2 * time.Hour, 2*time.Hour + time.Millisecond, 5 * time.Hour} {
			time.Sleep(monitorInterval)
			synctest.Wait()
			m.mu.Lock()
			m.suspendedFor = sum
			m.mu.Unlock()
		}
		time.Sleep(monitorInterval)
		synctest.Wait()
		m.mu.Lock()
		defer m.mu.Unlock()
		if got := fmt.Sprint(m.resumes); got != "[1h0m0s 3h0m0s]" {
			t.Errorf("reported suspends: %s", got)
		}
	})
}
