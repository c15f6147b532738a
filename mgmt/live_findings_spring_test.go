package mgmt

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/queue"
)

func TestSpringUserQueuesAreFoundUntilTheyExpire(t *testing.T) {
	withTestServer(t, func(ts *testServer) {
		const path = "/api/queues/%2F/"
		for i := range minSpringUserQueues {
			ts.do("PUT", fmt.Sprintf("%sprice.updates-userabcde%03d", path, i), `{"durable":true}`)
			ts.do("PUT", fmt.Sprintf("%serrors-userabcde%03d", path, i), `{"arguments":{"x-expires":3600000}}`)
			ts.do("PUT", fmt.Sprintf("%sapp%d-userprofiles", path, i), `{"durable":true}`)
		}
		end := ts.consume("price.updates-userabcde000", queue.ConsumerOptions{Tag: "k"})
		defer end()
		if all := ts.findings(); len(all) != 0 {
			t.Fatalf("with too few unused queues: %+v", all)
		}

		ts.do("PUT", path+"price.updates-user0f8fad5b-d9cb-469f-a165-70867728950e", `{"durable":true}`)
		time.Sleep(2 * diagnoseInterval)
		synctest.Wait()
		all := ts.findings()
		if len(all) != 1 || all[0].Code != "spring_user_queues" || all[0].Evidence["queues"] != 10.0 {
			t.Fatalf("%+v", all)
		}
		pattern := all[0].Evidence["pattern"].(string)
		if !strings.Contains(all[0].Fix, "'"+pattern+`' '{"expires":1800000}'`) {
			t.Errorf("the fix is %s", all[0].Fix)
		}

		quoted, _ := json.Marshal(pattern)
		ts.do("PUT", "/api/policies/%2F/p", `{"pattern":`+string(quoted)+`,"definition":{"expires":1800000}}`)
		time.Sleep(2 * diagnoseInterval)
		synctest.Wait()
		if all := ts.findings(); len(all) != 0 {
			t.Errorf("with the suggested policy: %+v", all)
		}
	})
}
