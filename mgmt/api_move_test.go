package mgmt

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

func TestMoveNeedsRoom(t *testing.T) {
	for _, c := range []struct {
		room nodeRoom
		want string // part of the error, or empty
	}{
		{nodeRoom{DiskFree: 1500, DiskLimit: 500}, ""},
		{nodeRoom{DiskFree: 1499, DiskLimit: 500}, "has 999 bytes of free disk space above its disk_free_limit, but needs about 1000"},
		{nodeRoom{DiskLimit: 500}, ""}, // the free space is unknown
		{nodeRoom{DiskFree: 1500, DiskAlarm: true}, "disk alarm"},
		{nodeRoom{DiskFree: 1500, MemoryAlarm: true}, "memory alarm"},
	} {
		err := c.room.check(&meta.Queue{VHost: "/", Name: "q"}, "n1", 1000)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v, want %q", c.room, err, c.want)
		}
	}
}
