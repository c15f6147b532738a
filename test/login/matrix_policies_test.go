package login_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/login"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/server"
)

// exportingKeys lists the policy keys that send messages to a place where others can read them: the name that the
// policy is for, a value, and the permissions that its author needs. The stream s is added to matrixTopology.
var exportingKeys = map[string][3]string{
	"alternate-exchange":      {"topic", "fanout", "read:topic write:fanout"},
	"archive":                 {"s", "cold", "read:s"},
	"dead-letter-exchange":    {"q", "fanout", "read:q write:fanout"},
	"dead-letter-routing-key": {"q", "target", "read:q"},
	"export":                  {"s", "cold", "read:s"},
	"history-stream":          {"q", "s", "read:q write:s"},
}

// federationKeys are checked when a link starts; see test/shovels.
var federationKeys = strings.Fields("federation-upstream federation-upstream-pattern federation-upstream-set")

// localKeys leave messages where they are, or delete them. They need only the tag policymaker.
var localKeys = strings.Fields(`
	archive-overflow cache-ttl cancel-by-publish consumer-disconnected-timeout consumer-timeout consumer-timeout-action
	dead-letter-at-least-once dead-letter-strategy deduplication-header delayed delayed-retry-jitter delayed-retry-max
	delayed-retry-min delayed-retry-multiplier delayed-retry-type delivery-burst delivery-limit delivery-rate
	delivery-rate-period expire-anywhere expires group-burst group-by group-max-in-flight group-max-length group-mode
	group-rate group-rate-period ha-mode ha-params ha-promote-on-failure ha-promote-on-shutdown ha-sync-batch-size
	ha-sync-mode id-by initial-cluster-size local-max-age local-max-length-bytes max-age max-in-flight
	max-in-memory-bytes max-in-memory-length max-length max-length-bytes member-placement-tag message-deduplication
	message-ttl overflow queue-leader-locator queue-master-locator queue-mode queue-version schedule-header
	stream-compaction stream-compaction-dirty-percent stream-compaction-max-lag stream-compaction-min-lag
	stream-filter-size-bytes stream-max-segment-age stream-max-segment-size-bytes stream-tombstone-retention
	target-group-size time-histograms history-bodies key-by task-events
`)

func TestPermissionMatrixKnowsEveryPolicyKey(t *testing.T) {
	known := slices.Concat(localKeys, federationKeys)
	for key := range exportingKeys {
		known = append(known, key)
	}
	var keys []string
	for _, k := range queue.PolicyKeys() {
		keys = append(keys, k.Name)
	}
	expectListed(t, "policy key", "localKeys or, if it copies or moves messages, exportingKeys", keys, known)
}

// expectListed compares what the product has with what the matrix knows.
func expectListed(t *testing.T, kind, list string, actual, known []string) {
	t.Helper()
	for _, name := range actual {
		if !slices.Contains(known, name) {
			t.Errorf("the permission matrix does not know the %s %q; add it to %s", kind, name, list)
		}
	}
	for _, name := range known {
		if !slices.Contains(actual, name) {
			t.Errorf("the %s %q does not exist; remove it from %s", kind, name, list)
		}
	}
}

func TestPermissionMatrixOfPolicyKeys(t *testing.T) {
	for _, kind := range []userKind{userKinds[0], userKinds[4]} {
		m := newMatrix(t, kind)
		m.reset()
		administrator.must(t, m.host, "PUT", "queues/v/s", `{"durable": true, "arguments": {"x-queue-type": "stream"}}`)
		for key, c := range exportingKeys {
			needs := strings.Fields(c[2])
			for lacking := -1; lacking < len(needs); lacking++ {
				g := grants{"vhost", "tag:policymaker"}
				for i, one := range needs {
					if i != lacking {
						g = append(g, one)
					}
				}
				status, answer := m.user(g).call(t, m.host, "PUT", "policies/v/p",
					fmt.Sprintf(`{"pattern": "^%s$", "definition": {%q: %q}}`, c[0], key, c[1]))
				deleted, _ := administrator.call(t, m.host, "DELETE", "policies/v/p", "")
				refused := status == http.StatusBadRequest && strings.Contains(answer, " needs the ")
				if want := lacking >= 0 || !kind.internal; refused != want || (deleted == http.StatusNotFound) != want {
					t.Errorf("%s by a user of kind %s with %q: %d %s", key, kind.name, g, status, answer)
				}
			}
		}
	}
}

const (
	deadLetterPolicy = `{"pattern": "^jobs", "definition": {"dead-letter-exchange": "amq.fanout"}}`
	queuePolicies    = "queues/%2F?columns=name,policy"
)

func grantRead(t *testing.T, s *server.Server, pattern string) {
	t.Helper()
	administrator.must(t, s, "PUT", "permissions/%2F/tuner", `{"configure": "", "write": ".*", "read": "`+pattern+`"}`)
}

// setTunersPolicy sets a policy as a user who may read only one of the two queues that appear later.
func setTunersPolicy(t *testing.T, s *server.Server, declarers ...*server.Server) {
	t.Helper()
	administrator.must(t, s, "PUT", "users/tuner", `{"password": "pw", "tags": "policymaker"}`)
	grantRead(t, s, "own")
	account{"tuner", "pw"}.must(t, s, "PUT", "policies/%2F/p", deadLetterPolicy)
	for i, n := range declarers {
		administrator.must(t, n, "PUT", fmt.Sprint("queues/%2F/jobs-own", i), `{"durable": true}`)
		administrator.must(t, n, "PUT", fmt.Sprint("queues/%2F/jobs-payroll", i), `{"durable": true}`)
	}
}

// awaitPolicyOn waits until the policy p applies to the queues of a node that contain a word, and to no others.
func awaitPolicyOn(t *testing.T, s *server.Server, word string) {
	t.Helper()
	testkit.Await(t, "the policy applies to "+word, func() string { return administrator.must(t, s, "GET", queuePolicies, "") },
		func(got string) bool {
			return !slices.ContainsFunc(strings.Split(got, "},"), func(row string) bool {
				return strings.Contains(row, word) != strings.Contains(row, `"policy":"p"`)
			})
		})
}

// A revocation must not take a dead-letter exchange away, because the queue would then drop messages.
func TestPolicyKeepsItsAuthorsPermissions(t *testing.T) {
	nodes := twoNodes(t, login.Options{})
	setTunersPolicy(t, nodes[0], nodes...)
	awaitPolicyOn(t, nodes[1], "own")
	grantRead(t, nodes[0], "payroll")
	awaitPolicyOn(t, nodes[0], "own")
	account{"tuner", "pw"}.must(t, nodes[0], "PUT", "policies/%2F/p",
		strings.Replace(deadLetterPolicy, "^jobs", "payroll", 1))
	awaitPolicyOn(t, nodes[1], "payroll")
	administrator.must(t, nodes[0], "DELETE", "users/tuner", "")
	awaitPolicyOn(t, nodes[1], "payroll")
	administrator.must(t, nodes[0], "PUT", "policies/%2F/p", deadLetterPolicy)
	awaitPolicyOn(t, nodes[1], "jobs")
}

func TestPolicyKeepsItsAuthorAcrossRestarts(t *testing.T) {
	o := server.Options{DataDir: t.TempDir()}
	s := startNode(t, o)
	setTunersPolicy(t, s, s)
	awaitPolicyOn(t, s, "own")
	if err := s.Shutdown(context.Background()); err != nil {
		t.Fatal(err)
	}
	awaitPolicyOn(t, startNode(t, o), "own")
}
