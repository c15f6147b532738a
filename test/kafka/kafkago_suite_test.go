package kafka

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
)

// kafkaGoPasses is the number of top-level tests of kafka-go's main package that must pass.
const kafkaGoPasses = 142

const (
	recreated     = "its last request creates the deleted topic again, and Leveret lists it at once, not in a later response"
	needsSASL     = "it needs a second listener that requires SASL, and kafka.allow_anonymous applies to all listeners"
	noAssignment  = "it assigns replicas to the broker ID 1, and Leveret takes no manual assignments"
	brokerOne     = "it expects the broker ID 1, and Leveret's first node has 0"
	brokenHelper  = "its helper getOffsets calls a nil function with every broker"
	noACLs        = "Leveret has permissions instead of ACLs"
	otherAddress  = "it names an address on which this test has no server"
	alwaysSkipped = "kafka-go itself skips it for every broker"
)

// kafkaGoExcluded gives the reason for each test that does not run.
var kafkaGoExcluded = map[string]string{ // read-only
	"TestClientCreateACLs":              noACLs,
	"TestClientDeleteACLs":              noACLs,
	"TestClientDescribeACLs":            noACLs,
	"TestAlterUserScramCredentials":     onlyPlain,
	"TestDescribeUserScramCredentials":  onlyPlain,
	"TestReadTruncatedMessages":         alwaysSkipped,
	"TestConsumerGroupWithMissingTopic": alwaysSkipped,

	"TestClientCreateTopics":                           noAssignment,
	"TestClientCreatePartitions":                       noAssignment,
	"TestClientAlterPartitionReassignments":            noAssignment,
	"TestClientAlterPartitionReassignmentsMultiTopics": noAssignment,

	"TestDialer":                          brokerOne,
	"TestConn/find_the_group_coordinator": brokerOne,
	"TestDialerTLS":                       brokerOne,
	"TestConn/test_list_brokers":          brokerOne,
	"TestConn/test_retrieve_controller":   brokerOne,
	"TestConn/the_connection_advertises_the_broker_that_it_is_connected_to": brokerOne,

	"TestReaderConsumerGroup/verify_offset_committed":                               brokenHelper,
	"TestReaderConsumerGroup/verify_offset_committed_when_using_interval_committer": brokenHelper,
	"TestReaderConsumerGroup/consumer_group_commits_on_close":                       brokenHelper,

	"TestConn/test_delete_topics":                       recreated,
	"TestConn/test_delete_topics_with_an_invalid_topic": recreated,
	"TestErrorCannotConnect":                            needsSASL,
	"TestErrorCannotConnectGroupSubscription":           needsSASL,

	"TestConn/test_join_group_with_an_invalid_refreshTimeout": "it expects a refusal of the session timeout 3 s, and " +
		"Leveret's minimum is 1 s",
	"TestReaderConsumerGroup/consumer_group_rebalance": "it expects two members to get equal shares of three partitions",

	"TestClientTxnOffsetCommit":   "it commits with an instance ID that no member has, which Kafka 3.9 refuses too",
	"TestClientAlterClientQuotas": "Leveret has no client quotas",
	"TestConn/nettest":            "kafka-go's README says to skip it from Kafka 2.3.1 on",
	"TestDialerResolver":          "in four cases, " + brokerOne + "; in the fifth, " + otherAddress,
	"TestWriter/running_out_of_max_attempts_should_return_an_error": otherAddress,
}

// TestKafkaGoSuite runs the tests of segmentio/kafka-go, unchanged. They have fixed ports and a fixed user. The
// broker is a cluster of one node, because only a cluster has to elect the leaders of a new topic.
//
//tier:full
func TestKafkaGoSuite(t *testing.T) {
	b := startWithConfig(t, fmt.Sprintf(`
kafka.listeners.tcp.1 = 127.0.0.1:9092
kafka.listeners.tcp.2 = 127.0.0.1:9093
cluster.listen = 127.0.0.1:%[3]s
cluster.secret = a secret for one node
kafka.allow_anonymous = true
default_user = %[1]s
default_pass = %[2]s
anonymous_login_user = %[1]s
anonymous_login_pass = %[2]s
`, "adminplain", "admin-secret", testkit.ReservePort(t)))
	// TestReaderReadCompactedMessage waits until no key repeats. If a pass runs while that test writes, the rest of
	// its records can stay below the default dirty ratio.
	out, err := harness.Command(t, "ctl", "--data-dir", b.Dir(), "set_policy", "eager", "^kafka-go-",
		`{"stream-compaction-dirty-percent":0}`).CombinedOutput()
	must(t, "set a policy: "+string(out), err)
	dir, err := exec.Command("go", "list", "-m", "-f={{.Dir}}", "github.com/segmentio/kafka-go").Output()
	must(t, "find the module", err)
	var skipped []string
	for name := range kafkaGoExcluded {
		skipped = append(skipped, "^"+strings.ReplaceAll(name, "/", "$/^")+"$")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "test", "-json", "-count=1", "-vet=off", "-timeout=8m", "-parallel=16",
		"-run=^Test", "-skip="+strings.Join(skipped, "|"))
	// In its own module, the suite gets the dependencies that only it needs. With a KAFKA_VERSION from 3.0 on, it
	// would skip its tests of transactions.
	cmd.Dir, cmd.Env = strings.TrimSpace(string(dir)), append(os.Environ(), "GOWORK=off", "KAFKA_VERSION=2.8.1")
	runSuite(t, cmd, kafkaGoPasses, kafkaGoExcluded)
}
