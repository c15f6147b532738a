package link

import (
	"bytes"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

const (
	testHeader = "\x00\x53\x70\x45"
	testBody   = "\x00\x53\x75\xa0\x01m"
	testBare   = "\x00\x53\x73\xc0\x02\x01\x44" + "\x00\x53\x74\xc1\x05\x02\xa1\x01a\x43" + testBody
)

func amqp10Shovel(t testing.TB, keys string) *shovel {
	s, err := parseShovel("n", []byte("{"+validAMQP10+keys+"}"), false)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSectionsWithoutEditsKeepTheirBytes(t *testing.T) {
	const deliveryAnnotations = "\x00\x53\x71\xc1\x01\x00"
	out, rest := new(sectionEdits).apply(nil, []byte(testHeader+deliveryAnnotations+testBare))
	if got := string(out) + string(rest); got != testHeader+testBare {
		t.Errorf("got %q", got)
	}
}

func TestInvalidMessageIsHeldWithItsReason(t *testing.T) {
	source := &amqp10Transport{mailbox: newMailbox(newSignal(), new(broker.Budget)), shovel: amqp10Shovel(t, "")}
	for i, m := range []string{testBare[:9], testBody + testHeader, testBare} {
		source.Deliver(uint64(i+1), []byte(m), false)
	}
	if got := source.items; source.err != nil || got[0].invalid == nil || got[2].invalid != nil ||
		!strings.Contains(got[1].invalid.Error(), "out of order") {
		t.Fatalf("got %+v", source.mail)
	}
	p := &pump{window: window{items: source.items}, remaining: unlimited, maxFlight: unlimited}
	if p.publish(); p.failure != p.items[0].invalid || p.doneCount(unlimited) != 0 {
		t.Errorf("the pump has the failure %v", p.failure)
	}
}

// Editing a valid message must yield a valid message with the same body and footer.
func FuzzSectionEdits(f *testing.F) {
	f.Add([]byte(testHeader + testBare))
	f.Add([]byte(testBody))
	e := amqp10Shovel(f, `,"dest-properties":{"subject":"s"},"dest-application-properties":{"a":1},
		"dest-message-annotations":{"x-a":1.5}`).sections
	e.timestamp = true
	f.Fuzz(func(t *testing.T, encoded []byte) {
		var before, after amqp10.Message
		if before.Parse(encoded) != nil || before.OutOfOrder || len(encoded) > amqp10.MaxMetadataSize/2 {
			return
		}
		out, rest := e.apply(nil, encoded)
		out = append(out, rest...)
		var fields [amqp10.PropertyFields]amqp10.Value
		err := after.Parse(out)
		if after.Properties.Fields(fields[:]); err != nil || after.OutOfOrder ||
			string(fields[amqp10.PropertySubject].Bytes()) != "s" ||
			!bytes.Equal(out[after.BodyStart:after.FooterEnd], encoded[before.BodyStart:before.FooterEnd]) {
			t.Errorf("%q became %q: %v", encoded, out, err)
		}
	})
}
