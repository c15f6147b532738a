package broker

import (
	"slices"
	"testing"
)

// The reasons use RabbitMQ's wording. The reason is empty again when the last alarm clears.
func TestAlarmReasons(t *testing.T) {
	b := guestSession(t).b
	var reasons []string
	b.Alarms.OnChange(func(reason string) { reasons = append(reasons, reason) })
	b.Alarms.Set(MemoryAlarm, true)
	b.Alarms.Set(MemoryAlarm, true)
	b.Alarms.Set(DiskAlarm, true)
	if got := b.Alarms.Raised(); !slices.Equal(got, []Alarm{DiskAlarm, MemoryAlarm}) {
		t.Errorf("alarms %v", got)
	}
	b.Alarms.Set(MemoryAlarm, false)
	b.Alarms.Set(DiskAlarm, false)
	want := []string{"", "low on memory", "low on disk & memory", "low on disk", ""}
	if !slices.Equal(reasons, want) {
		t.Errorf("got %q, want %q", reasons, want)
	}
}

// A forced alarm and a measured alarm are independent: clearing one does not clear the other.
func TestForcedAlarm(t *testing.T) {
	b := guestSession(t).b
	for i, step := range []struct {
		set    func(a Alarm, raised bool)
		raised bool
		want   int
	}{
		{b.Alarms.Force, true, 1}, {b.Alarms.Set, false, 1}, {b.Alarms.Set, true, 1}, {b.Alarms.Force, false, 1}, {b.Alarms.Set, false, 0},
	} {
		step.set(MemoryAlarm, step.raised)
		if got := b.Alarms.Raised(); len(got) != step.want {
			t.Errorf("step %d: alarms %v", i, got)
		}
	}
}
