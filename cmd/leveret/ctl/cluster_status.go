package ctl

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// nodes returns the API's information on each cluster node, sorted by name.
func (r *run) nodes() (all []*nodeInfo, err error) {
	err = r.get("nodes", &all)
	return all, err
}

// applicationVersion returns the version of one of the node's applications, or "".
func (f *nodeInfo) applicationVersion(name string) string {
	for _, a := range f.Applications {
		if a.Name == name {
			return a.Version
		}
	}
	return ""
}

// clusterReport collects the cluster_status output for the running nodes, as text and as JSON.
type clusterReport struct {
	running, versions, cores, maintenance, alarms, listeners []string
	versionsJSON, coresJSON, maintenanceJSON, listenersJSON  Table
	alarmsJSON                                               []any
	totalCores                                               int64
}

// add adds node n. Its listeners come from target, the node that the tool is connected to, whose
// overview has the listeners of all nodes.
func (v *clusterReport) add(n, target *nodeInfo) {
	name, version, cores := n.Name, n.applicationVersion("rabbit"), n.Processors
	v.running = append(v.running, name)
	v.versions = append(v.versions, name+": RabbitMQ "+version+" on "+n.Runtime)
	v.versionsJSON = append(v.versionsJSON, Pair{name, Table{{"erlang_version", n.ErlangVersion},
		{"rabbitmq_name", "RabbitMQ"}, {"rabbitmq_version", version}}})
	v.cores = append(v.cores, fmt.Sprintf("Node: %s, available CPU cores: %d", name, cores))
	v.coresJSON, v.totalCores = append(v.coresJSON, Pair{name, cores}), v.totalCores+cores
	v.maintenance = append(v.maintenance, "Node: "+name+", status: "+n.maintenanceStatus())
	v.maintenanceJSON = append(v.maintenanceJSON, Pair{name, n.maintenanceStatus()})
	v.alarms, v.alarmsJSON = append(v.alarms, n.alarmLines()...), append(v.alarmsJSON, n.alarmObjects()...)
	own := target.listenersOf(name)
	for _, l := range own {
		v.listeners = append(v.listeners, "Node: "+name+", i"+l.String()[1:])
	}
	v.listenersJSON = append(v.listenersJSON, Pair{name, list(own)})
}

func clusterStatus(r *run) error {
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	nodes, err := r.nodes()
	if err != nil {
		return err
	}
	flags, err := r.list("feature-flags")
	if err != nil {
		return err
	}
	r.banner("Cluster status of node %s ...", r.name)
	v := clusterReport{alarmsJSON: []any{}}
	var all, states []string
	for _, n := range nodes {
		all = append(all, n.Name)
		if n.Running {
			v.add(n, f)
		}
	}
	for _, flag := range flags {
		states = append(states, "Flag: "+flag.text("name")+", state: "+flag.text("state"))
	}
	basics, tags, cores := []string{"Cluster name: " + f.overview.ClusterName}, "", ""
	object := Table{
		{"alarms", v.alarmsJSON}, {"cluster_name", f.overview.ClusterName}, {"disk_nodes", list(all)},
		{"feature_flags", list(flags)},
		{"listeners", v.listenersJSON}, {"maintenance_status", v.maintenanceJSON}, {"partitions", Table{}},
		{"ram_nodes", []any{}},
		{"running_nodes", list(v.running)}, {"versions", v.versionsJSON},
	}
	if isRabbitMQ4(f.overview) {
		basics = append(basics, fmt.Sprintf("Total CPU cores available cluster-wide: %d", v.totalCores))
		var lines []string
		values := tableOf(f.overview.ClusterTags)
		for _, tag := range values {
			lines = append(lines, fmt.Sprint(tag.Name, ": ", tag.Value))
		}
		var tagsJSON any = []any{} // RabbitMQ prints no tags as a list
		if len(values) > 0 {
			tagsJSON = values
		}
		tags, cores = statusSection("Cluster Tags", lines...), statusSection("CPU Cores", v.cores...)
		object = append(object, Pair{"cluster_tags", tagsJSON}, Pair{"cpu_cores", v.coresJSON})
	}
	if section, byNode := nodeTags(nodes); byNode != nil {
		tags, object = tags+section, append(object, Pair{"node_tags", byNode})
	}
	r.printValue(object, statusSection("Basics", basics...)+tags+statusSection("Disk Nodes",
		all...)+statusSection("Running Nodes", v.running...)+
		statusSection("Versions", v.versions...)+cores+statusSection("Maintenance status",
		v.maintenance...)+statusSection("Alarms", v.alarms...)+
		statusSection("Network Partitions")+statusSection("Listeners", v.listeners...)+statusSection("Feature flags",
		states...))
	return nil
}

// awaitNodes waits until the given number of nodes is running, and from three nodes on until one may be lost.
func awaitNodes(r *run) error {
	count, err := strconv.Atoi(r.args[0])
	if err != nil || count < 1 {
		return r.badArgument("Argument must be a positive integer")
	}
	start, err := r.awaitBroker(300)
	if err != nil {
		return err
	}
	f, err := r.nodeInfo()
	if err != nil {
		return err
	}
	r.banner("Will wait for at least %d nodes to join the cluster of %s. Timeout: %s seconds.", count, r.name,
		r.timeoutText(0))
	if isClustering := func(l listener) bool { return l.Protocol == "clustering" }; count > 1 &&
		!slices.ContainsFunc(f.listeners(), isClustering) {
		return failed(exitSoftware,
			fmt.Sprintf("Error: %d nodes will not join %s's cluster: the node has no inter-node listener; "+
				"set cluster.listen.", count, r.name))
	}
	missing := ""
	err = r.awaitSince(start, func() bool {
		nodes, err := r.nodes()
		running := 0
		for _, n := range nodes {
			if n.Running {
				running++
			}
		}
		if missing = ""; err != nil || running < count {
			return false
		}
		if count >= minRedundantNodes {
			if missing = r.missingRedundancy(); missing != "" {
				time.Sleep(redundancyPause)
			}
		}
		return missing == ""
	})
	if missing != "" {
		return failed(exitSoftware, "Error: timed out while waiting for "+missing+". The nodes are running, but the "+
			"cluster may not tolerate the loss of one yet; run the command again, or check `leveret doctor`.")
	}
	if err != nil {
		return failed(exitSoftware, "Error: timed out while waiting. Not enough nodes joined "+r.name+"'s cluster.")
	}
	return nil
}

const (
	minRedundantNodes = 3
	redundancyPause   = 200 * time.Millisecond // each request makes all nodes scan their queues
)

// missingRedundancy returns the result of server.Server.MissingRedundancy, or "" if the node does not offer it.
func (r *run) missingRedundancy() (missing string) {
	if r.URI != "" {
		return ""
	}
	raw, err := r.control(http.MethodGet, "missing_redundancy", nil)
	if api.HasStatus(err, http.StatusNotFound) {
		return "" // an embedded node
	}
	if err != nil || json.Unmarshal(raw, &missing) != nil {
		return "a response from node " + r.name
	}
	return missing
}
