package cluster

import (
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"
)

var (
	externalURLs    = flag.String("others", "", "space-separated AMQP URLs of another broker's nodes, on which TestFaults then runs")
	externalAPI     = flag.String("others-api", "127.0.0.1:15672", "address of the other broker's management API")
	externalControl = flag.String("hand", "", "shell command that controls the other broker: COMMAND kill|start|freeze|thaw NUMBER")
)

// runExternalFaults runs the quorum workload on another broker, such as RabbitMQ, and kills and
// freezes its nodes.
func runExternalFaults(t *testing.T) {
	f := newFaultRun(t, nil)
	f.urls, f.apis, f.probes = strings.Fields(*externalURLs), []string{*externalAPI}, nil
	var workloads []workload
	for i := range 4 {
		w := quorumWorkload(fmt.Sprint("load", i))
		w.sampled = true
		workloads = append(workloads, w)
	}
	f.begin(workloads)
	for end := time.Now().Add(*faultsFor); time.Now().Before(end); {
		actions := [][2]string{{"kill", "start"}, {"freeze", "thaw"}}[f.random.IntN(2)]
		f.step(fault{name: actions[0], do: func(f *faultRun) {
			node := f.random.IntN(len(f.urls))
			for i, action := range actions {
				f.note("%s node %d", action, node)
				control := exec.Command("sh", "-ec", fmt.Sprint(*externalControl, " ", action, " ", node))
				if out, err := control.CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				if i == 0 {
					f.awaitAvailableExcept([]int{node})
				}
			}
		}})
	}
}
