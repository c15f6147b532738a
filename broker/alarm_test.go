package broker

import (
	"slices"
	"testing"
)

// The reasons use RabbitMQ's wording. The reason is empty again when the last alarm clears.
func TestAlarmReasons(t *testing.T) {
	alarms := &Alarms{opt: partOptions(), events: &events{}, raised: map[Alarm]alarmSources{}}
	var reasons []string
	alarms.OnChange(func(reason string) { reasons = append(reasons, reason) })
	alarms.Set(MemoryAlarm, true)
	alarms.Set(MemoryAlarm, true)
	alarms.Set(DiskAlarm, true)
	if got := alarms.Raised(); !slices.Equal(got, []Alarm{DiskAlarm, MemoryAlarm}) {
		t.Errorf("alarms %v", got)
	}
	alarms.Set(MemoryAlarm, false)
	alarms.Set(DiskAlarm, false)
	want := []string{"", "low on memory", "low on disk & memory", "low on disk", ""}
	if !slices.Equal(reasons, want) {
		t.Errorf("got %q, want %q", reasons, want)
	}
}

// A forced alarm and a measured alarm are independent: clearing one does not clear the other.
func TestForcedAlarm(t *testing.T) {
	alarms := &Alarms{opt: partOptions(), events: &events{}, raised: map[Alarm]alarmSources{}}
	for i, step := range []struct {
		set    func(a Alarm, raised bool)
		raised bool
		want   int
	}{
		{alarms.Force, true, 1}, {alarms.Set, false, 1}, {alarms.Set, true, 1}, {alarms.Force, false, 1}, {alarms.Set, false, 0},
	} {
		step.set(MemoryAlarm, step.raised)
		if got := alarms.Raised(); len(got) != step.want {
			t.Errorf("step %d: alarms %v", i, got)
		}
	}
}
