package link

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

type host struct{}

func (host) Load(func(key, value []byte) error) error        { return nil }
func (host) Commit([]meta.Change) error                      { return nil }
func (host) Now() time.Time                                  { return time.Now() }
func (host) AfterFunc(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }

func TestUnreportedLinkIsNotAssumedSafeToStop(t *testing.T) {
	b, err := broker.Open(broker.Options{Meta: host{}, Clock: host{}, Rand: rand.Reader, NodeName: "self",
		Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	s, err := parseShovel("s", []byte(`{"src-uri":"amqp://u:p@h","src-exchange":"x","dest-uri":"amqp://"}`), false)
	if err != nil {
		t.Fatal(err)
	}
	m, d := &Manager{broker: b, store: b.Links}, &definition{shovel: s}
	for node, want := range map[string]bool{b.NodeName(): false, "other": true} {
		got := strings.Join(m.stopRisks(d, new(d.status(node, Starting, "")), sourceFacts{}), "\n")
		if strings.Contains(got, "delivery limit") != want {
			t.Errorf("the risks on node %s are %q", node, got)
		}
	}
}
