package ctl

import (
	"slices"
	"strings"
)

// alarms returns the resources with an active alarm: disk, memory or file_descriptors.
func (f *nodeInfo) alarms() (all []string) {
	if f.DiskAlarm {
		all = append(all, "disk")
	}
	if f.MemoryAlarm {
		all = append(all, "memory")
	}
	if f.FilesAlarm {
		all = append(all, "file_descriptors")
	}
	return all
}

// alarmLines returns one line of text per alarm.
func (f *nodeInfo) alarmLines() []string {
	var all []string
	for _, name := range f.alarms() {
		resource := map[string]string{"disk": "Free disk space", "memory": "Memory",
			"file_descriptors": "File descriptor limit"}[name]
		all = append(all, resource+" alarm on node "+f.Name)
	}
	return all
}

// alarmObjects returns the alarms in the JSON form of the status command.
func (f *nodeInfo) alarmObjects() []any {
	all := []any{}
	for _, name := range f.alarms() {
		all = append(all, Table{{"node", f.Name}, {"resource", name}, {"type", "resource_limit"}})
	}
	return all
}

// alarmTerms returns the alarms as an Erlang list.
func (f *nodeInfo) alarmTerms() string {
	var all []string
	for _, name := range f.alarms() {
		term := "{resource_limit," + name + "," + f.Name + "}"
		if name == "file_descriptors" {
			term = "file_descriptor_limit"
		}
		all = append(all, term)
	}
	return "[" + strings.Join(all, ",") + "]"
}

// allAlarms returns the alarm lines of the target node and those of the other nodes.
func (r *run) allAlarms() (local, others []string, err error) {
	if _, err := r.fetchName(); err != nil {
		return nil, nil, err
	}
	nodes, err := r.nodes()
	for _, n := range nodes {
		if n.Name == r.name {
			local = n.alarmLines()
		} else {
			others = append(others, n.alarmLines()...)
		}
	}
	return local, others, err
}

func listAlarms(r *run) error {
	r.banner("Asking node %s to report any known resource alarms ...", r.nodeName())
	local, others, err := r.allAlarms()
	switch lines := slices.Concat(local, others); {
	case err != nil:
		return err
	case len(lines) == 0:
		r.printValue(Table{{"alarms", []any{}}, {"node", r.name}, {"result", "ok"}},
			"Node "+r.name+" reported no alarms, local or clusterwide")
	default:
		r.printValue(Table{{"global", list(others)}, {"local", list(local)},
			{"message", "Node " + r.name + " reported alarms"}, {"result", "ok"}}, strings.Join(lines, "\n"))
	}
	return nil
}

func checkLocalAlarms(r *run) error {
	r.banner("Asking node %s to report any local resource alarms ...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	lines := f.alarmLines()
	if lines == nil {
		r.printPassed("Node " + r.name + " reported no local alarms")
		return nil
	}
	return r.checkFailed(failed(exitUnavailable, strings.Join(lines, "\n")), Pair{"local", list(lines)},
		Pair{"message", "Node " + r.name + " reported local alarms"})
}

// checkAlarms fails without the "Error:" heading, as RabbitMQ does.
func checkAlarms(r *run) error {
	r.banner("Asking node %s to report any local resource alarms ...", r.nodeName())
	local, others, err := r.allAlarms()
	lines := slices.Concat(local, others)
	switch {
	case err != nil:
		return err
	case len(lines) == 0:
		r.printPassed("Node " + r.name + " reported no alarms, local or clusterwide")
		return nil
	}
	return r.checkFailed(&Exit{exitUnavailable, strings.Join(lines, "\n")}, Pair{"global", list(others)},
		Pair{"local", list(local)}, Pair{"message", "Node " + r.name + " reported alarms"})
}

func healthCheck(r *run) error {
	r.banner("Timeout: 70 seconds ...\nChecking health of node %s ...", r.nodeName())
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	if len(f.alarms()) > 0 {
		return failed(exitSoftware, "Error: health check failed. Message: resource alarm(s) in effect:"+f.alarmTerms())
	}
	r.printMessage("Health check passed")
	return nil
}
