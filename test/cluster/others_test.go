package cluster

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"
)

var (
	others    = flag.String("others", "", "URLs of the nodes of another broker, with blanks between them, for TestFaults")
	othersAPI = flag.String("others-api", "127.0.0.1:15672", "address of the other broker's management API")
	hand      = flag.String("hand", "", "a command of the shell that does kill, start, freeze or thaw to the node with a number")
)

// faultsOfOthers runs the quorum workload on another broker, such as RabbitMQ, and kills and freezes its nodes.
func faultsOfOthers(t *testing.T) {
	f := newFaulty(t, nil)
	f.urls, f.apis, f.probes = strings.Fields(*others), []string{*othersAPI}, nil
	var workloads []workload
	for i := range 4 {
		w := quorumWorkload(fmt.Sprint("load", i))
		w.sampled = true
		workloads = append(workloads, w)
	}
	f.begin(workloads)
	for end := time.Now().Add(*faultsFor); time.Now().Before(end); {
		actions := [][2]string{{"kill", "start"}, {"freeze", "thaw"}}[f.random.IntN(2)]
		f.step(fault{name: actions[0], do: func(f *faulty) {
			node := f.random.IntN(len(f.urls))
			for i, action := range actions {
				f.note("%s node %d", action, node)
				if err := sh(fmt.Sprint(*hand, " ", action, " ", node)); err != nil {
					t.Fatal(err)
				}
				if i == 0 {
					f.goOnWithout([]int{node})
				}
			}
		}})
	}
}
