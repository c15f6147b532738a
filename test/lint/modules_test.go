package lint

import (
	"regexp"
	"testing"
)

// With different versions, the suites would test code that is not shipped, and compile its dependants twice.
func TestModulesRequireEqualVersions(t *testing.T) {
	// The binary does not link this client, and the suites need a later version;
	// see docs/internals/decisions.md.
	const exception = "github.com/rabbitmq/amqp091-go"
	r := &repository{root: "../.."}
	requirement := regexp.MustCompile(`(?m)^(?:\t|require )(\S+) (v\S+)`)
	shipped, shared := map[string]string{}, 0
	for _, m := range requirement.FindAllStringSubmatch(r.read(t, "go.mod"), -1) {
		shipped[m[1]] = m[2]
	}
	for _, m := range requirement.FindAllStringSubmatch(r.read(t, "test/go.mod"), -1) {
		if want, ok := shipped[m[1]]; ok && m[1] != exception {
			if shared++; m[2] != want {
				t.Errorf("%s is %s in go.mod, but %s in test/go.mod", m[1], want, m[2])
			}
		}
	}
	if shared == 0 {
		t.Error("found no requirement that both modules share")
	}
}
