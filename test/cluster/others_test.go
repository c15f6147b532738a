package cluster

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

var (
	others    = flag.String("others", "", "URLs of the nodes of another broker, with blanks between them, for TestFaults")
	othersAPI = flag.String("others-api", "127.0.0.1:15672", "address of the other broker's management API")
	hand      = flag.String("hand", "", "a command of the shell that does kill, start, freeze or thaw to the node with a number")
)

// faultsOfOthers puts the same loads on the queues of another broker, such as RabbitMQ, whose nodes are killed and frozen.
func faultsOfOthers(t *testing.T) {
	f := &faulty{t: t, apis: []string{*othersAPI}, pauses: map[string][]time.Duration{}, counts: map[string]int{}}
	urls := strings.Fields(*others)
	for i := range 4 {
		f.loads = append(f.loads, newLoad(t, fmt.Sprint("load", i), urls))
	}
	for end := time.Now().Add(*faultsFor); time.Now().Before(end); {
		f.goOn("between")
		kind, back := "kill", "start"
		if rand.IntN(2) == 0 {
			kind, back = "freeze", "thaw"
		}
		node, began := rand.IntN(len(urls)), time.Now()
		t.Log(began.Format(clock), kind, node)
		for _, what := range []string{kind, back} {
			if err := sh(fmt.Sprint(*hand, " ", what, " ", node)); err != nil {
				t.Fatal(err)
			}
			f.goOn(what)
		}
		f.count(kind, began)
	}
	f.report()
}
