package ctl

import (
	"fmt"
	"net/http"
	"slices"
)

// Thresholds at which the doctor warns, before an alarm is raised.
const (
	memoryWarnRatio     = 0.8       // memory in use, as a fraction of the limit
	descriptorWarnRatio = 0.8       // file descriptors in use, as a fraction of the limit
	diskWarnFactor      = 3         // free disk space, as a multiple of the limit
	diskWarnBytes       = 256 << 20 // free disk space, in bytes
)

// checkResources reports maintenance mode, alarms, and resources that are close to their limit.
func (d *diagnosis) checkResources() {
	if d.info.underMaintenance() {
		d.addFinding("maintenance", "to end maintenance mode, run `rabbitmq-upgrade revive`",
			"the node is in maintenance mode and accepts no clients")
	}
	n := d.info.number
	free, minFree := n("disk_free"), n("disk_free_limit")
	switch on := d.info.node.get("disk_free_alarm"); {
	case on == true && free < minFree:
		d.addFinding("disk_alarm", "free up space on the data directory's disk",
			"a disk alarm is blocking publishers: %s free, below the limit of %s", formatBytes(free),
			formatBytes(minFree))
	case on == true:
		d.addFinding("disk_alarm", "free up space on the data directory's disk",
			"a disk alarm is blocking publishers: the message store cannot allocate another segment")
	case minFree > 0 && free < max(diskWarnFactor*minFree, diskWarnBytes):
		d.addFinding("disk_low", "free up space on the data directory's disk",
			"the disk is nearly full: %s free; publishers are blocked below %s", formatBytes(free),
			formatBytes(minFree))
	}
	used, limit := n("mem_used"), n("mem_limit")
	switch on := d.info.node.get("mem_alarm"); {
	case on == true:
		d.addFinding("memory_alarm", "let consumers catch up, or raise vm_memory_high_watermark",
			"a memory alarm is blocking publishers: %s in use, with a limit of %s", formatBytes(used),
			formatBytes(limit))
	case limit > 0 && float64(used) > memoryWarnRatio*float64(limit):
		d.addFinding("memory_low", "let consumers catch up, or raise vm_memory_high_watermark",
			"memory use is close to the limit: %s of %s", formatBytes(used), formatBytes(limit))
	}
	const moreFiles = "raise the open file limit (LimitNOFILE, ulimit -n), or reduce the number of connections"
	switch open, limit := n("fd_used"), n("fd_total"); {
	case d.info.node.get("fd_alarm") == true:
		d.addFinding("descriptors_alarm", moreFiles,
			"new AMQP connections are refused: %d of %d file descriptors are in use, and the rest are "+
				"reserved for the node", open, limit)
	case limit > 0 && float64(open) > descriptorWarnRatio*float64(limit):
		d.addFinding("descriptors", moreFiles, "%d of %d file descriptors are in use", open, limit)
	}
}

func formatBytes(n int64) string {
	if n < 1<<20 {
		return fmt.Sprintf("%d bytes", n)
	}
	return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
}

// addNodeFindings adds the problems that the node itself reports. It skips alarms, which
// checkResources reports in more detail.
func (d *diagnosis) addNodeFindings() error {
	all, err := d.list("leveret/attention?all=true")
	if err != nil {
		return err
	}
	for _, f := range all {
		// A note is no problem, except that a paused queue needs an operator to resume it.
		if code := f.text("code"); code != "alarm" && (f.text("severity") != "note" || code == "paused") {
			d.addFinding(code, f.text("fix"), "%s", f.text("text"))
		}
	}
	return d.checkVHostAccess()
}

// checkVHostAccess reports the virtual hosts that the user cannot access. The node's findings do
// not cover them.
func (d *diagnosis) checkVHostAccess() error {
	session, err := d.object(http.MethodGet, "leveret/session", nil)
	if err != nil {
		return err
	}
	all, err := d.list("vhosts?columns=name")
	if err != nil {
		return err
	}
	seen, _ := session.get("vhosts").([]any)
	for _, v := range all {
		if name := v.text("name"); !slices.Contains(seen, any(name)) {
			d.addFinding("not_seen",
				"grant the user permissions in that virtual host, or run the doctor on the node's machine "+
					"without --uri", "virtual host %q was not checked, because the user has no access to it", name)
		}
	}
	return nil
}
