package sysmem

import (
	"maps"
	"testing"
	"testing/fstest"
)

// TestMemoryTotal checks that the lowest limit of the process's cgroup and its ancestors applies,
// wherever they are mounted.
func TestMemoryTotal(t *testing.T) {
	const (
		unlimited    = "9223372036854771712" // cgroup v1's "no limit"
		mountsV2     = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n"
		mountsV1     = "34 24 0:29 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n36 24 0:33 / /sys/fs/cgroup/memory rw shared:17 - cgroup cgroup rw,memory\n"
		unit         = "/system.slice/leveret.service"
		mountsDocker = "36 24 0:33 /docker/abc /sys/fs/cgroup/memory ro master:17 - cgroup cgroup rw,memory\n"
	)
	machine := map[string]string{"proc/meminfo": "MemTotal:       16384 kB\nMemFree:         99 kB\n"}
	for _, c := range []struct {
		name  string
		files map[string]string
		want  int64
	}{
		{"no groups", nil, 16384 << 10},
		{"a unit's MemoryMax", map[string]string{"proc/self/cgroup": "0::" + unit + "\n",
			"proc/self/mountinfo":                  mountsV2,
			"sys/fs/cgroup" + unit + "/memory.max": "4096\n", "sys/fs/cgroup" + unit + "/memory.high": "max\n"}, 4096},
		{"a unit's MemoryHigh", map[string]string{"proc/self/cgroup": "0::" + unit + "\n",
			"proc/self/mountinfo":                  mountsV2,
			"sys/fs/cgroup" + unit + "/memory.max": "4096\n", "sys/fs/cgroup" + unit + "/memory.high": "2048\n"}, 2048},
		{"a slice above the unit", map[string]string{"proc/self/cgroup": "0::" + unit + "\n",
			"proc/self/mountinfo":                  mountsV2,
			"sys/fs/cgroup" + unit + "/memory.max": "max\n", "sys/fs/cgroup/system.slice/memory.max": "8192\n"}, 8192},
		{"a container's own namespace", map[string]string{"proc/self/cgroup": "0::/\n",
			"proc/self/mountinfo": mountsV2, "sys/fs/cgroup/memory.max": "4096\n"}, 4096},
		{"moved out of its namespace", map[string]string{"proc/self/cgroup": "0::/../other\n",
			"proc/self/mountinfo": mountsV2, "sys/fs/cgroup/memory.max": "4096\n"}, 4096},
		{"version 1", map[string]string{"proc/self/cgroup": "8:pids:/x\n4:cpu,memory:" + unit + "\n0::/y\n",
			"proc/self/mountinfo": mountsV1,
			"sys/fs/cgroup/memory" + unit + "/memory.limit_in_bytes": "4096\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": unlimited}, 4096},
		{"version 1 without a limit", map[string]string{"proc/self/cgroup": "4:memory:/\n",
			"proc/self/mountinfo":                        mountsV1,
			"sys/fs/cgroup/memory/memory.limit_in_bytes": unlimited, "proc/meminfo": ""}, 0},
		{"version 1 in a container", map[string]string{"proc/self/cgroup": "4:memory:/docker/abc\n",
			"proc/self/mountinfo":                        mountsDocker,
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "4096\n"}, 4096},
		{"a group below a container's", map[string]string{"proc/self/cgroup": "4:memory:/docker/abc/own\n",
			"proc/self/mountinfo":                        mountsDocker,
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "4096\n", "sys/fs/cgroup/memory/own/memory.limit_in_bytes": "1024\n"}, 1024},
		{"both, memory in version 1", map[string]string{"proc/self/cgroup": "4:memory:/m\n0::/u\n",
			"proc/self/mountinfo":                          mountsV1 + "42 32 0:39 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
			"sys/fs/cgroup/memory/m/memory.limit_in_bytes": "4096\n", "sys/fs/cgroup/unified/u/cgroup.procs": "1\n"}, 4096},
		{"mounted elsewhere", map[string]string{"proc/self/cgroup": "0::/a/b\n",
			"proc/self/mountinfo": "30 24 0:26 /a /cg rw - cgroup2 cgroup2 rw\n",
			"cg/b/memory.max":     "4096\n"}, 4096},
		{"without /proc", map[string]string{"proc/meminfo": "", "sys/fs/cgroup/memory.max": "4096\n"}, 4096},
		{"nonsense", map[string]string{"proc/self/cgroup": "x\n0:\n:::\n", "proc/self/mountinfo": " - \na - b\n"},
			16384 << 10},
	} {
		files := maps.Clone(machine)
		maps.Copy(files, c.files)
		tree := fstest.MapFS{}
		for name, text := range files {
			tree[name] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := memoryTotal(tree); got != c.want {
			t.Errorf("%s: %d bytes, want %d", c.name, got, c.want)
		}
	}
}

// TestMemoryOfThisMachine checks that the real measurements are plausible.
func TestMemoryOfThisMachine(t *testing.T) {
	if n := Total(); n < 64<<20 {
		t.Errorf("%d bytes", n)
	}
	if used := Used(); used < 1<<20 || used > 1<<34 {
		t.Errorf("%d bytes used", used)
	}
}
