package metrics

import (
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/brokertest"
	"github.com/leveretmq/leveret/protocol/frontend"
)

func TestKafkaRequestsAreExported(t *testing.T) {
	b := brokertest.Open(t, broker.Options{})
	defer b.Close()
	var clients frontend.Registry
	k := &clients.Counters().Kafka
	k.Enabled.Store(true)
	k.CountRequest("Fetch")
	k.CountError(frontend.KafkaError{API: "Fetch", Code: "OFFSET_OUT_OF_RANGE"})
	var out strings.Builder
	NewExporter(Sources{
		Broker: b, Clients: &clients, Resources: func() Resources { return Resources{} },
		Uptime: func() time.Duration { return 0 }, OpenFiles: func() int { return 0 },
		MaxFiles: func() int64 { return 0 }, Logins: func() []frontend.LoginCounts { return nil },
	}).WriteAggregated(&out, Unrestricted())
	for _, want := range []string{
		`rabbitmq_kafka_requests_total{api="Fetch"} 1`,
		`rabbitmq_kafka_errors_total{api="Fetch",code="OFFSET_OUT_OF_RANGE"} 1`,
	} {
		if !strings.Contains(out.String(), want+"\n") {
			t.Errorf("the metrics lack %s", want)
		}
	}
}
