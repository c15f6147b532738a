package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit"
)

var suiteRecords = flag.Int("records", 20_000, "records of franz-go's ETL tests; its own default is 500000")

// suitePasses is the number of top-level tests of franz-go's package kgo that must pass. It changes only with
// the module's version. About 30 of them use the broker. The tests of its package kadm use none.
const suitePasses = 145

const (
	noShareGroups = "Leveret has no share groups"
	noKIP848      = "Leveret has only the classic group protocol, not that of KIP-848"
	onlyPlain     = "Leveret's only SASL mechanism is PLAIN"
)

// suiteExcluded gives the reason for each test that does not run. The test fails if the suite skips any other.
var suiteExcluded = map[string]string{ // read-only
	"TestShareGroup":                     noShareGroups,
	"TestShareGroupETL":                  noShareGroups,
	"TestShareGroupAckOnClose":           noShareGroups,
	"TestShareGroupOffsetsAdmin":         noShareGroups,
	"TestConsumeRegexShareSkipsInternal": noShareGroups,
	"Test848RegexBrokerResolves":         noKIP848,
	"TestGroupETL/range/848":             noKIP848,
	"TestGroupETL/sticky/848":            noKIP848,
	"TestGroupETL/sticky/848/static":     noKIP848,
	"TestTxnEtl/range/848":               noKIP848,
	"TestTxnEtl/sticky/848":              noKIP848,
	"TestTxnEtl/sticky/848/static":       noKIP848,
	"TestGroupSimple/848":                noKIP848,
	"TestSCRAMAuth":                      onlyPlain,
	"TestSCRAMAuthBadCredentials":        onlyPlain,
	"TestOAuthAuth":                      onlyPlain,

	"TestConsumeRegex": "it needs the topic __consumer_offsets, and Leveret hides the stream that holds the groups",
	"TestIssueProduceBrokerTooOldFailsRecords": "it needs a broker that does not advertise Produce version 2, and " +
		"Leveret advertises it because librdkafka would otherwise not compress",
}

// TestFranzGoSuite runs franz-go's own tests, unchanged.
//
//tier:full
func TestFranzGoSuite(t *testing.T) {
	t.Parallel()
	address := "127.0.0.1:" + testkit.ReservePort(t)
	startWithConfig(t, "kafka.allow_anonymous = true\nkafka.listeners.tcp.1 = "+address+"\n")
	var skipped []string // the suite itself skips the excluded subtests
	for name := range suiteExcluded {
		if !strings.Contains(name, "/") {
			skipped = append(skipped, name)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "test", "-json", "-count=1", "-vet=off", "-timeout=8m", "-parallel=16",
		"-skip=^("+strings.Join(skipped, "|")+")$", "github.com/twmb/franz-go/pkg/kgo")
	cmd.Env = append(os.Environ(), "KGO_SEEDS="+address, "KGO_TEST_RF=1", fmt.Sprint("KGO_TEST_RECORDS=", *suiteRecords))
	runSuite(t, cmd, suitePasses, suiteExcluded)
}

// runSuite runs "go test -json", and requires that a number of top-level tests pass, that none fails, and that only
// excluded ones are skipped.
func runSuite(t *testing.T, cmd *exec.Cmd, passes int, excluded map[string]string) {
	cmd.Stderr = t.Output()
	out, runErr := cmd.Output()

	passed, output := 0, map[string][]string{}
	for events := json.NewDecoder(bytes.NewReader(out)); events.More(); {
		var e struct {
			Action, Test, Output string
		}
		must(t, "decode the suite's output", events.Decode(&e))
		lines := append(output[e.Test], e.Output)
		output[e.Test] = lines[max(0, len(lines)-40):]
		switch {
		case e.Action == "pass" && e.Test != "" && !strings.Contains(e.Test, "/"):
			passed++
		case e.Action == "fail", e.Action == "skip" && excluded[e.Test] == "":
			t.Errorf("%s %s:\n%s", e.Action, e.Test, strings.Join(output[e.Test], ""))
		}
	}
	if runErr != nil || passed != passes {
		t.Errorf("%d tests passed (error: %v), want %d", passed, runErr, passes)
	}
}
