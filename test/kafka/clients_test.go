package kafka

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	partitions   = 3
	perPartition = 10 // records in each call of produce
)

// allCodecs holds Kafka's compression codecs, each at the index of its number in a record batch.
var allCodecs = []string{"none", "gzip", "snappy", "lz4", "zstd"} // read-only

// record is a record with one header, whose key is "codec".
type record struct {
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // ignored by produce
	Key       string `json:"key"`
	Value     string `json:"value"`
	Header    string `json:"header"`
}

// client performs the steps of TestClients with one library. Each call makes its own connections.
type client interface {
	// partitions returns the number of a topic's partitions.
	partitions(topic string) (int, error)
	// produce waits until all records are acknowledged.
	produce(topic, codec string, records []record) error
	// consume joins a group, which starts at the oldest record unless it has offsets. It reads count records
	// with read_committed, commits and leaves.
	consume(topic, group string, count int) ([]record, error)
	// offsetAt returns the offset of the first record in partition 0 that is not older than a time.
	offsetAt(topic string, millis int64) (int64, error)
}

// administrator is a client that can also manage topics and groups.
type administrator interface {
	createTopic(topic string, partitions int, retentionMillis string) error
	growTopic(topic string, partitions int) error
	retention(topic string) (millis string, err error)
	deleteTopic(topic string) error
	groups() ([]string, error)
	deleteGroup(group string) error
}

// library is a client library or program.
type library struct {
	name   string
	open   func(*testing.T, endpoint) client
	codecs []string
	// The patterns of the errors that the library reports for a wrong password and, if it is a transactor, when
	// it is fenced.
	passwordError, fencedError string
}

func (l library) idempotent() bool { return l.name != "kafka-go" }

var libraries = []library{ // read-only
	{"kcat", openKcat, allCodecs, "SASL authentication error", ""},
	{"franz-go", openFranz, allCodecs, "SASL_AUTHENTICATION_FAILED", ""},
	{"sarama", openSarama, allCodecs, "SASL Authentication failed", "old epoch|newer producer"},
	{"kafka-go", openKafkaGo, allCodecs, "SASL Authentication Failed", ""},
	// kafkajs includes only gzip, and @platformatic/kafka has no zstd on Node.js 20.
	{"kafkajs", openNode("with_kafkajs.js"), allCodecs[:2], "SASL PLAIN authentication failed", "old epoch"},
	{"platformatic", openNode("with_platformatic.mjs"), allCodecs[:4], "SASL authentication failed", "newer producer"},
	{"kafka-python", openPython("with_kafka_python.py"), allCodecs, "SaslAuthenticationFailedError", "InvalidProducerEpoch"},
	// aiokafka first logs in with SaslHandshake version 0, after which a broker can only close the connection.
	{"aiokafka", openAiokafka, allCodecs, "Connection at .* closed", "ProducerFenced"},
	{"confluent-kafka", openPython("with_confluent_kafka.py"), allCodecs, "SASL authentication error", "_FENCED"},
	{"confluent-kafka-debian", openDebianConfluent, allCodecs, "SASL authentication error", "_FENCED"},
}

// TestClients runs the same steps with each library, with and without TLS. The libraries run concurrently
// without t.Parallel, because they mostly wait, and would otherwise share the few slots for parallel tests.
//
//tier:full ./SASL_PLAINTEXT
func TestClients(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup
	defer running.Wait()
	for protocol, e := range startBroker(t) {
		for _, l := range libraries {
			running.Go(func() {
				t.Run(l.name+"/"+protocol, func(t *testing.T) {
					s := &scenario{t, l, e, l.open(t, e), kadm.NewClient(e.connect(t)), l.name + "." + protocol}
					s.createTopic()
					s.checkGroup(s.checkCodecs())
					s.checkOffsetsByTime()
					s.checkWrongPassword()
					if a, ok := s.client.(administrator); ok {
						s.checkAdministration(a)
					}
				})
			})
		}
	}
}

// scenario is the run of one library. franz-go checks what the library has done.
type scenario struct {
	t *testing.T
	library
	endpoint endpoint
	client   client
	admin    *kadm.Client
	topic    string // also the group's name
}

const retentionMillis = "86400000"

func (s *scenario) createTopic() {
	if a, ok := s.client.(administrator); ok {
		must(s.t, "create a topic", a.createTopic(s.topic, partitions, retentionMillis))
	} else {
		_, err := s.admin.CreateTopic(limited(s.t), partitions, 1, nil, s.topic)
		must(s.t, "create a topic", err)
	}
	s.expectPartitions(partitions)
}

func (s *scenario) expectPartitions(want int) {
	s.t.Helper()
	if got, err := s.client.partitions(s.topic); err != nil || got != want {
		s.t.Fatalf("the topic has %d partitions (error: %v), want %d", got, err, want)
	}
}

// produce sends the records of one round to each partition. Their values compress well, because some
// libraries send a batch uncompressed if that is smaller.
func (s *scenario) produce(round int, codec string) (records []record) {
	s.t.Helper()
	for p := range int32(partitions) {
		for i := range perPartition {
			offset := int64(round*perPartition + i)
			key := fmt.Sprintf("%d-%d", p, offset)
			records = append(records, record{p, offset, key, key + strings.Repeat(" välue", 100), codec})
		}
	}
	must(s.t, "produce with "+codec, s.client.produce(s.topic, codec, records))
	return records
}

func (s *scenario) expectRecords(reader string, got, want []record) {
	s.t.Helper()
	for _, records := range [][]record{got, want} {
		slices.SortStableFunc(records, func(a, b record) int { return cmp.Compare(a.Partition, b.Partition) })
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			s.t.Fatalf("%s read %+v, want %+v", reader, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		s.t.Fatalf("%s read %d records, want %d", reader, len(got), len(want))
	}
}

// checkCodecs requires that the batches are stored as the library sent them: a library that misjudges the
// broker's versions silently stops compressing or numbering its batches.
func (s *scenario) checkCodecs() (sent []record) {
	for round, codec := range s.codecs {
		sent = append(sent, s.produce(round, codec)...)
	}
	var stored []record
	reader := s.endpoint.connect(s.t, kgo.ConsumeTopics(s.topic))
	for ctx := limited(s.t); len(stored) < len(sent); {
		fetches := reader.PollFetches(ctx)
		must(s.t, "read the records back", fetches.Err())
		for _, r := range fetches.Records() {
			stored = append(stored, fromFranz(r))
			codec := allCodecs[r.Attrs.CompressionType()]
			if codec != fromFranz(r).Header || s.idempotent() && r.ProducerID < 0 {
				s.t.Fatalf("a record for the codec %s has the codec %s and the producer ID %d",
					fromFranz(r).Header, codec, r.ProducerID)
			}
		}
	}
	s.expectRecords("franz-go", stored, sent)
	return sent
}

// checkGroup consumes all records, and then requires that a new member gets only newer ones.
func (s *scenario) checkGroup(sent []record) {
	rounds := len(s.codecs)
	s.consume(sent, rounds*perPartition)
	s.consume(s.produce(rounds, "none"), (rounds+1)*perPartition)
}

func (s *scenario) consume(want []record, end int) {
	s.t.Helper()
	got, err := s.client.consume(s.topic, s.topic, len(want))
	must(s.t, "consume", err)
	s.expectRecords("the group", got, want)
	offsets, err := s.admin.FetchOffsets(limited(s.t), s.topic)
	must(s.t, "fetch the group's offsets", err)
	for p := range int32(partitions) {
		if o, _ := offsets.Lookup(s.topic, p); o.At != int64(end) {
			s.t.Fatalf("the group has committed %d in partition %d, want %d", o.At, p, end)
		}
	}
}

// checkOffsetsByTime looks for records inside compressed batches, whose times lie an hour before their arrival.
func (s *scenario) checkOffsetsByTime() {
	topic, start, ctx := s.topic+".times", time.Now().Add(-time.Hour).UnixMilli(), limited(s.t)
	_, err := s.admin.CreateTopic(ctx, 1, 1, nil, topic)
	must(s.t, "create a topic", err)
	producer := s.endpoint.connect(s.t)
	for batch := range 2 {
		var records []*kgo.Record
		for i := range 5 {
			records = append(records, &kgo.Record{Topic: topic, Value: make([]byte, 100),
				Timestamp: time.UnixMilli(start + int64(1000*(5*batch+i)))})
		}
		must(s.t, "produce", producer.ProduceSync(ctx, records...).FirstErr())
	}
	for after, want := range map[int64]int64{-1: 0, 2000: 2, 6001: 7} {
		if got, err := s.client.offsetAt(topic, start+after); err != nil || got != want {
			s.t.Errorf("%d ms after the first record is offset %d (error: %v), want %d", after, got, err, want)
		}
	}
}

func (s *scenario) expectError(what string, err error, pattern string) {
	s.t.Helper()
	if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
		s.t.Errorf("the error for %s is %v, want a match of %q", what, err, pattern)
	}
}

func (s *scenario) checkWrongPassword() {
	wrong := s.endpoint
	wrong.Password = "wrong"
	_, err := s.open(s.t, wrong).partitions(s.topic)
	s.expectError("a wrong password", err, s.passwordError)
}

func (s *scenario) checkAdministration(a administrator) {
	if got, err := a.retention(s.topic); err != nil || got != retentionMillis {
		s.t.Errorf("retention.ms is %q (error: %v), want %s", got, err, retentionMillis)
	}
	must(s.t, "add partitions", a.growTopic(s.topic, partitions+2))
	s.expectPartitions(partitions + 2)
	expectGroup := func(want bool) {
		if groups, err := a.groups(); err != nil || slices.Contains(groups, s.topic) != want {
			s.t.Errorf("the groups are %q (error: %v); want %s among them: %v", groups, err, s.topic, want)
		}
	}
	expectGroup(true)
	must(s.t, "delete the group", a.deleteGroup(s.topic))
	expectGroup(false)
	must(s.t, "delete the topic", a.deleteTopic(s.topic))
	topics, err := kadm.NewClient(s.endpoint.connect(s.t)).ListTopics(limited(s.t), s.topic)
	if err != nil || !errors.Is(topics[s.topic].Err, kerr.UnknownTopicOrPartition) {
		s.t.Errorf("the deleted topic is listed as %+v (error: %v)", topics, err)
	}
}
