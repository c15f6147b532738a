package lint

import (
	"slices"
	"strings"
	"testing"
)

// layers lists the components of the source from the top down. A package belongs to the longest entry that is a
// prefix of its path. It may import its own component and lower layers, but no other component of its layer: thus no
// protocol server imports another.
var layers = [][]string{
	{"test", "deploy", "examples"},
	{"internal/testkit"},
	{"cmd"},
	{"server"},
	{"internal/datadir"},
	{"mgmt", "cluster", "internal/trial"},
	{"service/backup", "service/link", "service/schedule"},
	{"amqp", "protocol/amqp10proto", "protocol/kafka", "protocol/mqtt", "protocol/stomp", "protocol/streamproto"},
	{"protocol/frontend"},
	{"broker"},
	{"internal/upgrade"},
	{"broker/meta", "queue/history", "queue/compaction", "archive/export", "archive/s3", "amqp/client"},
	{"queue", "exchange", "archive", "broker/fault", "persistence", "broker/login", "amqp/wire"},
	{"internal/stream", "internal/message"},
	{"internal/stream/records"},
	{"internal/stream/entries"},
	{"internal"},
}

// The core knows no wire format, storage or login backend, although these are in lower layers. Package server
// supplies them through interfaces.
var (
	core     = []string{"protocol/frontend", "broker", "queue/history", "queue/compaction"}
	adapters = []string{"amqp", "persistence", "archive/s3", "broker/login"}
)

// libraries lists the packages that may import each third-party module. A new entry is a design decision.
var libraries = map[string][]string{
	"filippo.io/age":                      {"service/backup"},
	"github.com/agnivade/levenshtein":     {"internal/spelling"},
	"github.com/dlclark/regexp2":          {"internal/pcre"},
	"github.com/go-asn1-ber/asn1-ber":     {"broker/login"},
	"github.com/go-jose/go-jose":          {"broker/login"},
	"github.com/go-ldap/ldap":             {"broker/login"},
	"github.com/gobwas/ws":                {"protocol/frontend", "internal/testkit"},
	"github.com/google/btree":             {"broker", "protocol/mqtt/state"},
	"github.com/google/uuid":              {"service/schedule"},
	"github.com/gorilla/mux":              {"mgmt"},
	"github.com/hashicorp/memberlist":     {"cluster/gossip"},
	"github.com/klauspost/compress":       {"archive/export", "mgmt", "internal/stream/entries"},
	"github.com/minio/minio-go":           {"archive/s3"},
	"github.com/netresearch/go-cron":      {"service/schedule"},
	"github.com/pierrec/lz4":              {"internal/stream/entries"},
	"github.com/prometheus/client_golang": {"mgmt/metrics"},
	"github.com/rabbitmq/amqp091-go":      {"internal/testkit"},
	"github.com/spf13/cobra":              {"cmd"},
	"github.com/spf13/pflag":              {"cmd"},
	"github.com/twmb/franz-go/pkg/kmsg":   {"protocol/kafka"},
	"go.etcd.io/bbolt":                    {"persistence"},
	"go.etcd.io/raft":                     {"cluster"},
	"golang.org/x/crypto":                 {"internal/sealed"},
	"golang.org/x/sys":                    {"cmd", "protocol/frontend", "persistence"},
	"golang.org/x/term":                   {"cmd"},
	"golang.org/x/time":                   {"cmd/leveret/bench"},
	"google.golang.org/protobuf":          {"cluster"},
	"mvdan.cc/sh":                         {"cmd/leveret/config"},
}

func TestImportsPointDownward(t *testing.T) {
	r := load(t)
	for _, f := range r.files {
		if f.test {
			continue
		}
		if component, _ := componentOf(f.pkg); component == "" {
			t.Errorf("%s: package %s is in no layer", f.path, f.pkg)
			continue
		}
		for _, spec := range f.syntax.Imports {
			if name := strings.Trim(spec.Path.Value, `"`); !mayImport(f.pkg, name) {
				t.Errorf("%s: %s may not import %s", r.at(spec.Pos()), f.pkg, name)
			}
		}
	}
}

func TestImportRuleRefuses(t *testing.T) {
	for _, c := range [][2]string{
		{"queue/due", module + "/broker"},
		{"queue", module + "/persistence"},
		{"broker", module + "/persistence"},
		{"broker/meta", module + "/cluster/remote"},
		{"protocol/frontend", module + "/amqp/wire"},
		{"protocol/mqtt", module + "/protocol/stomp/wire"},
		{"server", module + "/internal/testkit/mqtttest"},
		{"broker", "go.etcd.io/bbolt"},
		{"server", "example.com/unlisted"},
		{"server", "C"},
	} {
		if mayImport(c[0], c[1]) {
			t.Errorf("%s may import %s", c[0], c[1])
		}
	}
}

func mayImport(pkg, name string) bool {
	from, fromLayer := componentOf(pkg)
	if ours, ok := strings.CutPrefix(name, module+"/"); ok {
		to, toLayer := componentOf(ours)
		return (to == from || toLayer > fromLayer) && !(isUnder(pkg, core...) && isUnder(ours, adapters...))
	}
	if host, _, _ := strings.Cut(name, "/"); !strings.Contains(host, ".") {
		return name != "C" // the standard library, and no cgo: the binary is static
	}
	for library, users := range libraries {
		if isUnder(name, library) && isUnder(pkg, users...) {
			return true
		}
	}
	return fromLayer == 0 // not part of the binary
}

// componentOf returns the entry of layers that pkg belongs to, or "", and the index of its layer.
func componentOf(pkg string) (component string, layer int) {
	for i, components := range layers {
		for _, c := range components {
			if isUnder(pkg, c) && len(c) > len(component) {
				component, layer = c, i
			}
		}
	}
	return component, layer
}

func isUnder(name string, roots ...string) bool {
	return slices.ContainsFunc(roots, func(root string) bool { return strings.HasPrefix(name+"/", root+"/") })
}
