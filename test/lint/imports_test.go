package lint

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

// table lists what each package may import besides the standard library: our packages of lower
// layers, and third-party modules. A new entry is a design decision. In particular, the core does not
// import amqp/wire, so that it stays independent of any one protocol.
var table = map[string]allowed{
	// layer 0
	"message":                         {},
	"message/amqp10":                  {},
	"message/convert":                 {ours: []string{"message", "message/amqp10", "stream/records"}},
	"amqp/wire":                       {ours: []string{"message"}},
	"amqp/wire/internal/gen":          {},
	"cluster/balance":                 {},
	"cluster/internal/codec":          {},
	"cluster/internal/framing":        {},
	"cluster/internal/raftutil":       {third: []string{"go.etcd.io/raft/v3", "google.golang.org/protobuf"}},
	"cluster/transport":               {ours: []string{"internal/hostnet", "internal/nonblock"}},
	"internal/hostnet":                {},
	"internal/diskwait":               {},
	"internal/iolock":                 {},
	"internal/testbubble":             {ours: []string{"cluster/transport/transporttest", "internal/hostnet", "internal/testnet"}},
	"internal/testnet":                {ours: []string{"internal/hostnet"}},
	"internal/nonblock":               {},
	"cluster/transport/transporttest": {},
	"internal/listenername":           {},
	"internal/lazyregexp":             {},
	"internal/sealed":                 {third: []string{"golang.org/x/crypto"}},
	"internal/testkit/streamtest":     {ours: []string{"internal/testnet"}},
	"internal/testkit/amqp10test":     {ours: []string{"internal/testnet", "message/amqp10", "protocol/amqp10proto/wire"}},
	"internal/testkit/wstest":         {ours: []string{"internal/testnet"}, third: []string{"github.com/gobwas/ws"}},
	"internal/testport":               {},
	"internal/testsize":               {},
	"internal/testwait":               {},
	"queue/due":                       {},
	"stream":                          {ours: []string{"internal/iolock"}},
	"stream/entries":                  {third: []string{"github.com/klauspost/compress", "github.com/pierrec/lz4/v4"}},
	"stream/records":                  {ours: []string{"stream/entries"}, third: []string{"github.com/klauspost/compress", "github.com/pierrec/lz4/v4"}}, // tests compress
	// layer 1
	"archive":                      {ours: []string{"stream"}},
	"cluster/bootstrap":            {ours: []string{"cluster/transport"}},
	"cluster/gossip":               {ours: []string{"cluster/transport"}, third: []string{"github.com/hashicorp/memberlist"}},
	"cluster/metalog":              {ours: []string{"cluster/internal/codec", "cluster/internal/framing", "cluster/internal/raftutil", "persistence"}, third: []string{"go.etcd.io/raft/v3", "google.golang.org/protobuf"}},
	"persistence":                  {ours: []string{"stream"}, third: []string{"go.etcd.io/bbolt", "golang.org/x/sys"}},
	"cluster/remotestream":         {ours: []string{"cluster/internal/codec", "cluster/internal/framing", "stream"}},
	"fault":                        {ours: []string{"message"}},
	"exchange":                     {ours: []string{"message"}},
	"queue/filter":                 {ours: []string{"message", "message/amqp10"}},
	"queue/selector":               {ours: []string{"message", "message/convert"}},
	"queue":                        {ours: []string{"queue/filter", "message/amqp10", "message/convert", "stream", "stream/entries", "stream/records", "message", "queue/due", "queue/selector"}},
	"cluster/remote":               {ours: []string{"cluster/internal/codec", "cluster/internal/framing", "message", "queue"}},
	"internal/pcre":                {ours: []string{"internal/lazyregexp"}, third: []string{"github.com/dlclark/regexp2"}},
	"internal/testkit/archivetest": {ours: []string{"archive"}},
	"internal/trial":               {ours: []string{"internal/hostnet", "persistence", "queue"}},
	"mgmt/ui":                      {ours: []string{"internal/lazyregexp"}},
	"history":                      {ours: []string{"message", "queue", "stream"}},
	// layer 2
	"broker/meta": {ours: []string{"message"}},
	"broker":      {ours: []string{"fault", "archive", "history", "stream", "internal/lazyregexp", "internal/pcre", "message", "exchange", "queue", "queue/due", "queue/selector", "broker/meta"}},
	"login":       {ours: []string{"internal/hostnet"}, third: []string{"github.com/go-jose/go-jose/v4", "github.com/go-ldap/ldap/v3", "github.com/go-asn1-ber/asn1-ber"}},
	// layer 3
	"cluster/quorum": {ours: []string{"stream", "cluster/internal/codec", "cluster/internal/framing", "cluster/internal/raftutil", "message", "cluster/remote", "persistence", "queue"}, third: []string{"go.etcd.io/raft/v3", "google.golang.org/protobuf"}},
	"cluster":        {ours: []string{"internal/hostnet", "stream", "cluster/remotestream", "broker", "broker/meta", "cluster/balance", "cluster/internal/codec", "cluster/remote", "cluster/bootstrap", "cluster/transport", "cluster/gossip", "cluster/quorum", "cluster/metalog", "persistence", "queue"}},
	"frontend":       {ours: []string{"fault", "message", "queue", "broker", "internal/nonblock"}, third: []string{"github.com/gobwas/ws", "golang.org/x/sys"}},
	"amqp":           {ours: []string{"fault", "amqp/wire", "frontend", "message", "queue", "broker"}},

	"amqp/client": {ours: []string{"internal/hostnet", "amqp/wire", "message"}},
	"link":        {ours: []string{"internal/hostnet", "amqp/client", "amqp/wire", "broker", "broker/meta", "exchange", "message", "message/amqp10", "message/convert", "protocol/amqp10proto/client", "protocol/amqp10proto/wire", "queue", "queue/selector"}},

	"protocol/amqp10proto/client": {ours: []string{"amqp/client", "message/amqp10", "protocol/amqp10proto/wire"}},

	"protocol/stomp":             {ours: []string{"protocol/stomp/wire", "frontend", "message", "queue", "broker"}, third: []string{"github.com/gobwas/ws"}},
	"protocol/stomp/wire":        {},
	"internal/testkit/stomptest": {ours: []string{"internal/testnet"}},

	"protocol/amqp10proto/wire": {ours: []string{"message/amqp10"}},
	"protocol/amqp10proto":      {ours: []string{"protocol/amqp10proto/wire", "frontend", "message", "message/amqp10", "message/convert", "queue", "queue/filter", "broker", "broker/meta", "fault"}},
	"protocol/streamproto/wire": {ours: []string{"stream/entries"}},
	"protocol/streamproto":      {ours: []string{"protocol/streamproto/wire", "frontend", "message", "message/convert", "queue", "broker", "stream", "stream/entries", "stream/records"}},
	"protocol/kafka/recordset":  {ours: []string{"message/convert", "queue", "stream", "stream/entries", "stream/records"}},
	"protocol/kafka":            {ours: []string{"protocol/kafka/group", "protocol/kafka/recordset", "frontend", "message", "queue", "broker", "stream", "stream/entries", "stream/records"}, third: []string{"github.com/twmb/franz-go/pkg/kmsg"}},
	"protocol/mqtt/state":       {ours: []string{"broker", "message", "message/convert", "protocol/mqtt/topic", "queue"}, third: []string{"github.com/google/btree"}},
	"protocol/kafka/group":      {ours: []string{"broker", "stream"}, third: []string{"github.com/twmb/franz-go/pkg/kmsg"}},
	"protocol/mqtt":             {ours: []string{"protocol/mqtt/session", "protocol/mqtt/state", "protocol/mqtt/takeover", "protocol/mqtt/topic", "protocol/mqtt/wire", "frontend", "message", "message/convert", "queue", "broker"}},
	"protocol/mqtt/wire":        {},
	"protocol/mqtt/topic":       {},
	"internal/testkit/mqtttest": {ours: []string{"internal/testnet"}},
	"protocol/mqtt/session":     {ours: []string{"protocol/mqtt/topic", "protocol/mqtt/wire", "message", "broker", "broker/meta"}},
	"protocol/mqtt/takeover":    {},
	// The test protocol. It must not import amqp or amqp/wire.
	"frontend/internal/lineproto": {ours: []string{"frontend", "message", "queue", "broker"}},
	"frontend/internal/contract":  {ours: []string{"amqp", "broker/meta", "broker", "frontend", "message", "queue", "frontend/internal/lineproto", "mgmt", "protocol/amqp10proto", "protocol/kafka", "protocol/kafka/group", "protocol/mqtt", "protocol/mqtt/session", "protocol/mqtt/state", "protocol/mqtt/takeover", "protocol/mqtt/wire", "protocol/stomp", "stream/records"}, third: []string{"github.com/twmb/franz-go/pkg/kmsg"}},

	"archive/export": {ours: []string{"archive", "message", "message/convert", "queue", "stream", "stream/entries", "stream/records"}, third: []string{"github.com/klauspost/compress"}},
	"archive/s3":     {ours: []string{"internal/hostnet", "archive"}, third: []string{"github.com/minio/minio-go/v7"}},

	"mgmt/metrics": {ours: []string{"protocol/mqtt/state", "link", "protocol/kafka/group", "archive", "broker", "queue"}, third: []string{"github.com/prometheus/client_golang"}},
	"mgmt":         {ours: []string{"internal/diskwait", "protocol/mqtt/state", "protocol/mqtt/topic", "link", "fault", "history", "protocol/kafka/group", "archive", "internal/lazyregexp", "internal/listenername", "message", "message/convert", "exchange", "queue", "broker", "broker/meta", "mgmt/metrics", "mgmt/ui"}, third: []string{"github.com/gorilla/mux"}},
	// layer 4
	"server":            {ours: []string{"internal/diskwait", "internal/hostnet", "protocol/mqtt", "protocol/mqtt/state", "protocol/mqtt/takeover", "protocol/mqtt/topic", "protocol/stomp", "link", "amqp/client", "fault", "history", "protocol/kafka/group", "archive", "archive/export", "stream", "amqp", "frontend", "message", "broker", "broker/meta", "cluster/remote", "cluster", "internal/trial", "exchange", "login", "mgmt", "persistence", "protocol/amqp10proto", "protocol/kafka", "protocol/streamproto", "queue"}, third: []string{"github.com/twmb/franz-go/pkg/kmsg"}},
	"server/servertest": {ours: []string{"server", "internal/trial"}},
	// layer 5
	"cmd/leveret": {ours: []string{"cmd/leveret/program"}},
	"cmd/leveret/program": {ours: []string{"internal/hostnet", "archive", "server", "amqp", "broker", "mgmt", "cmd/leveret/admin", "cmd/leveret/bench", "cmd/leveret/config", "cmd/leveret/ctl", "cmd/leveret/logs", "cmd/leveret/migrate"},
		third: []string{"github.com/spf13/cobra", "github.com/spf13/pflag", "golang.org/x/sys"}},
	"cmd/leveret/admin":     {ours: []string{"internal/hostnet", "cmd/leveret/ctl"}, third: []string{"github.com/spf13/cobra"}},
	"cmd/leveret/config":    {ours: []string{"link", "archive/s3", "internal/lazyregexp", "internal/sealed", "login"}, third: []string{"github.com/spf13/cobra"}},
	"cmd/leveret/ctl":       {ours: []string{"internal/hostnet", "internal/lazyregexp", "internal/listenername", "server", "broker/meta", "internal/sealed", "cmd/leveret/config"}, third: []string{"golang.org/x/sys", "golang.org/x/term", "github.com/spf13/cobra", "github.com/spf13/pflag"}},
	"cmd/leveret/migrate":   {ours: []string{"internal/hostnet", "amqp/client", "amqp/wire", "message", "cmd/leveret/ctl"}, third: []string{"golang.org/x/term", "github.com/spf13/cobra"}},
	"cmd/leveret/logs":      {ours: []string{"cmd/leveret/config", "internal/lazyregexp", "server"}, third: []string{"golang.org/x/sys"}},
	"cmd/leveret/bench":     {ours: []string{"internal/hostnet", "amqp/wire", "message", "exchange", "protocol/streamproto/wire", "stream/entries"}, third: []string{"github.com/spf13/cobra", "github.com/spf13/pflag"}},
	"deploy/dist":           {third: []string{"github.com/goreleaser/nfpm/v2"}},                 // a module of its own
	"examples/super-stream": {third: []string{"github.com/rabbitmq/rabbitmq-stream-go-client"}}, // a module of its own
	"examples/amqp-1.0":     {third: []string{"github.com/rabbitmq/rabbitmq-amqp-go-client", "github.com/Azure/go-amqp"}},
	"examples/gotest":       {ours: []string{"server/servertest"}},
	// black-box suites, which do not import the core
	"test/amqp10":         {ours: []string{"broker", "internal/testkit/amqp10test", "internal/testport", "internal/trial", "message/amqp10", "server", "server/servertest", "test/harness"}},
	"test/bench":          {ours: []string{"amqp/wire", "message", "message/amqp10", "protocol/amqp10proto/wire", "server/servertest", "test/streamload", "test/harness/kafkaload", "test/harness/seaweed"}, third: []string{"github.com/rabbitmq/amqp091-go", "github.com/twmb/franz-go", "github.com/minio/minio-go/v7", "github.com/nats-io/nats.go"}},
	"test/browser":        {ours: []string{"archive", "login", "server", "server/servertest", "test/harness/client", "test/harness/streams"}, third: []string{"github.com/Azure/go-amqp", "github.com/twmb/franz-go", "github.com/chromedp/chromedp", "github.com/chromedp/cdproto"}},
	"test/clients":        {ours: []string{"server", "server/servertest", "internal/trial", "test/harness", "test/harness/client"}, third: []string{"github.com/rabbitmq/rabbitmq-stream-go-client", "github.com/Azure/go-amqp"}},
	"test/cluster":        {ours: []string{"server/servertest", "test/harness/olddata", "internal/testnet", "test/harness/testcluster", "test/harness", "test/harness/client", "test/harness/streams", "test/harness/kafkaload"}, third: []string{"github.com/Azure/go-amqp", "github.com/anishathalye/porcupine", "github.com/twmb/franz-go", "github.com/rabbitmq/rabbitmq-stream-go-client"}},
	"test/combination":    {ours: []string{"internal/testkit/amqp10test", "internal/testkit/archivetest", "internal/testkit/mqtttest", "internal/testkit/stomptest", "internal/testkit/streamtest", "internal/testnet", "protocol/amqp10proto/wire", "queue", "test/harness/client", "test/harness/testcluster"}, third: []string{"github.com/rabbitmq/amqp091-go", "github.com/twmb/franz-go"}},
	"test/conformance":    {ours: []string{"server", "server/servertest", "test/harness", "internal/trial"}},
	"test/conversion":     {ours: []string{"internal/testport", "message/amqp10", "server", "server/servertest", "test/harness", "test/harness/client"}, third: []string{"github.com/twmb/franz-go"}},
	"test/crash":          {ours: []string{"test/harness/olddata", "test/harness", "test/harness/client", "test/harness/streams"}, third: []string{"golang.org/x/sys"}},
	"test/ctl":            {ours: []string{"test/harness", "test/harness/client"}, third: []string{"github.com/Azure/go-amqp"}},
	"test/deploy":         {ours: []string{"server/servertest", "test/harness", "test/harness/client", "broker"}, third: []string{"go.yaml.in/yaml/v3", "golang.org/x/net/dns/dnsmessage"}},
	"test/harness":        {ours: []string{"internal/testport"}},
	"test/harness/client": {ours: []string{"internal/testwait", "internal/testnet"}, third: []string{"github.com/rabbitmq/amqp091-go"}},
	"test/links":          {ours: []string{"amqp/client", "amqp/wire", "message", "test/harness", "test/harness/client", "test/harness/raw10"}},
	"test/mqtt":           {ours: []string{"broker", "server", "server/servertest"}, third: []string{"github.com/gobwas/ws"}},
	"test/ci":             {ours: []string{"test/harness"}},
	"test/mutants":        {},
	"test/migration":      {ours: []string{"test/harness", "test/harness/client"}},
	"test/login":          {ours: []string{"test/harness/client", "cluster/transport/transporttest", "internal/hostnet", "internal/testnet", "amqp", "login", "server", "server/servertest", "cmd/leveret/config", "test/harness"}, third: []string{"github.com/twmb/franz-go", "github.com/go-jose/go-jose/v4", "github.com/go-ldap/ldap/v3", "github.com/go-asn1-ber/asn1-ber"}},
	"test/lint":           {ours: []string{"queue", "test/harness"}, third: []string{"golang.org/x/exp/apidiff"}},
	"test/harness/raw10":  {ours: []string{"internal/testnet", "amqp/client", "message/amqp10", "protocol/amqp10proto/client", "protocol/amqp10proto/wire"}},
	"test/shovels":        {ours: []string{"internal/testbubble", "internal/testnet", "test/harness/client", "broker", "message/amqp10", "test/harness/raw10", "server", "server/servertest"}},
	"test/stomp":          {ours: []string{"test/harness/client", "server", "server/servertest", "test/harness"}},
	"test/streamload":     {},
	"test/soak":           {ours: []string{"test/harness"}},
	"test/systems":        {},
	"test/management":     {ours: []string{"server", "server/servertest", "test/harness/client"}, third: []string{"github.com/Azure/go-amqp", "github.com/twmb/franz-go", "github.com/michaelklishin/rabbit-hole/v2", "github.com/prometheus/client_golang"}},

	"test/kafka":             {ours: []string{"server", "server/servertest", "test/harness", "test/harness/client"}, third: []string{"github.com/twmb/franz-go", "github.com/IBM/sarama"}},
	"test/harness/kafkaload": {ours: []string{"internal/testnet"}, third: []string{"github.com/twmb/franz-go"}},

	"test/harness/testcluster": {ours: []string{"internal/testbubble", "internal/testkit/archivetest", "archive", "cluster/transport/transporttest", "cmd/leveret/program", "internal/hostnet", "internal/testnet", "internal/testwait", "persistence", "server", "test/harness"}, third: []string{"golang.org/x/sys"}},

	"test/archive":         {ours: []string{"archive/s3", "test/harness", "test/harness/client", "test/harness/seaweed", "test/harness/streams"}, third: []string{"github.com/minio/minio-go/v7", "github.com/twmb/franz-go"}},
	"test/harness/olddata": {ours: []string{"internal/testkit/amqp10test", "internal/testkit/mqtttest", "internal/testkit/stomptest", "internal/testwait", "test/harness/client", "test/harness/kafkaload", "test/harness/streams"}, third: []string{"github.com/rabbitmq/amqp091-go", "github.com/twmb/franz-go"}},
	"test/harness/seaweed": {ours: []string{"internal/testport"}, third: []string{"github.com/minio/minio-go/v7"}},
	"test/harness/streams": {ours: []string{"internal/testkit/streamtest", "test/harness/client"}, third: []string{"github.com/rabbitmq/amqp091-go"}},
}

// inTests lists what the tests of every package may also import.
var inTests = []string{"github.com/rabbitmq/amqp091-go", "go.uber.org/goleak", module + "/internal/testport",
	module + "/internal/testkit/wstest", module + "/internal/testkit/mqtttest", module + "/internal/testsize", module + "/internal/testwait",
	module + "/internal/testkit/archivetest", module + "/internal/testkit/streamtest", module + "/internal/testkit/amqp10test",
	module + "/internal/testkit/stomptest", module + "/protocol/amqp10proto/wire"}

// alsoInTests lists which of our packages the tests of one package may also import.
var alsoInTests = map[string][]string{
	"cluster/remote":        {"cluster/transport", "cluster/transport/transporttest"},
	"cluster/transport":     {"cluster/transport/transporttest"},
	"cluster/bootstrap":     {"cluster/transport/transporttest"},
	"cluster/gossip":        {"cluster/transport/transporttest"},
	"cluster":               {"cluster/transport/transporttest"},
	"cluster/quorum":        {"message/amqp10", "archive", "amqp", "broker", "broker/meta", "cluster/transport/transporttest", "cluster", "stream/entries"},
	"amqp":                  {"broker/meta"},
	"queue":                 {"persistence"},
	"queue/selector":        {"message/amqp10"},
	"protocol/mqtt/topic":   {"exchange"},
	"stream":                {"persistence"},
	"history":               {"persistence"},
	"mgmt/metrics":          {"broker/meta"},
	"broker":                {"cluster/remote", "internal/trial"},
	"protocol/mqtt/state":   {"broker/meta"},
	"protocol/mqtt":         {"broker/meta"},
	"protocol/mqtt/session": {"queue"},
	"server":                {"internal/testbubble", "internal/testnet", "amqp/wire", "message/amqp10", "message/convert", "cluster/transport", "cluster/transport/transporttest", "server/servertest"},
	"server/servertest":     {"server/servertest"},
	"cmd/leveret/program":   {"queue", "server/servertest"},
	"cmd/leveret/logs":      {"server/servertest"},
	"cmd/leveret/bench":     {"cluster/transport/transporttest", "server", "server/servertest"},
	"test/cluster":          {"persistence"}, // clock_test.go writes an incarnation into a node's metadata

	"cmd/leveret/migrate":      {"server", "server/servertest"},
	"protocol/stomp":           {"broker/meta"},
	"protocol/kafka/recordset": {"message", "message/amqp10"},
	"protocol/kafka":           {"broker/meta"},
	"protocol/streamproto":     {"amqp", "message/amqp10", "broker/meta", "cluster/transport/transporttest", "internal/testnet", "internal/trial", "server", "server/servertest"},
}

type allowed struct{ ours, third []string }

func TestImportsFollowTable(t *testing.T) {
	r := load(t)
	seen := map[string]bool{}
	for _, f := range r.files {
		rule, listed := table[f.pkg]
		if !listed {
			if !seen[f.pkg] {
				t.Errorf("package %s is not in the import table", f.pkg)
			}
			seen[f.pkg] = true
			continue
		}
		seen[f.pkg] = true
		for _, spec := range f.syntax.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				t.Fatal(err)
			}
			if !rule.allows(f, name) {
				t.Errorf("%s: %s may not import %s", r.at(spec.Pos()), f.pkg, name)
			}
		}
	}
	for pkg := range table {
		if !seen[pkg] {
			t.Errorf("the import table lists %s, which does not exist", pkg)
		}
	}
}

func (a allowed) allows(f *file, name string) bool {
	under := func(prefix string) bool { return name == prefix || strings.HasPrefix(name, prefix+"/") }
	if f.test && slices.ContainsFunc(inTests, under) {
		return true
	}
	if name == module+"/internal/iolock" { // stands in for package sync
		return true
	}
	if ours, ok := strings.CutPrefix(name, module+"/"); ok {
		return slices.Contains(a.ours, ours) || f.test && (slices.Contains(alsoInTests[f.pkg], ours) || ours == f.pkg)
	}
	if !strings.Contains(strings.SplitN(name, "/", 2)[0], ".") {
		return name != "C" // the standard library, and no cgo: the binary is static
	}
	return slices.ContainsFunc(a.third, under)
}

func TestImportTableHasNoCycle(t *testing.T) {
	const (
		entered = 1
		left    = 2
	)
	state := map[string]int{}
	var visit func(pkg string, chain []string)
	visit = func(pkg string, chain []string) {
		chain = append(chain, pkg)
		switch state[pkg] {
		case entered:
			t.Errorf("cycle: %s", strings.Join(chain, " → "))
			return
		case left:
			return
		}
		state[pkg] = entered
		for _, lower := range table[pkg].ours {
			if _, ok := table[lower]; !ok {
				t.Errorf("%s may import %s, which is not in the table", pkg, lower)
			}
			visit(lower, chain)
		}
		state[pkg] = left
	}
	for pkg := range table {
		visit(pkg, nil)
	}
}
