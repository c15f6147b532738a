package convert

import (
	"bytes"
	"testing"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// checkReplaced requires that a message with a replaced header equals one that was published with the new value.
func checkReplaced(t *testing.T, name string, old, want Stored) {
	t.Helper()
	var p basicProperties
	p.split(want.Props)
	key, value, rest := cutField(p.headers)
	for string(key) != name {
		key, value, rest = cutField(rest)
	}
	props, native := ReplaceHeader(old.Props, old.Native, name, value)
	if !bytes.Equal(props, want.Props) || !bytes.Equal(native, want.Native) {
		t.Errorf("got %q and %q, want %q and %q", props, native, want.Props, want.Native)
	}
}

func TestReplaceHeaderOfAMQP10(t *testing.T) {
	body := section(amqp10.SectionData, amqp10.AppendBinary(nil, "body"))
	properties := func(name string, value []byte) []byte {
		b, start := amqp10.Begin(nil)
		b = append(amqp10.AppendString(b, name), value...)
		b = amqp10.AppendString(amqp10.AppendString(b, "a"), "b")
		return section(amqp10.SectionApplicationProperties, amqp10.EndMap(b, start, 2))
	}
	for _, values := range [][2][]byte{
		{str("1"), str("longer")},
		{amqp10.AppendSymbol(nil, "1"), amqp10.AppendSymbol(nil, "22")},
		{amqp10.AppendBinary(nil, "1"), amqp10.AppendBinary(nil, "22")},
		{amqp10.AppendLong(nil, 1), amqp10.AppendLong(nil, 2e12)},
		{amqp10.AppendUlong(nil, 1), amqp10.AppendUlong(nil, 2e12)},
		{amqp10.AppendDouble(nil, 1), amqp10.AppendDouble(nil, 2e12)},
		{amqp10.AppendTimestamp(nil, 1), amqp10.AppendTimestamp(nil, 2e12)},
	} {
		with := func(name string, v []byte) Stored {
			if name == "eta" {
				return mustPublish(t, properties(name, v), body, body)
			}
			return mustPublish(t, annotated(name, v, "x-a", str("b")), properties("other", str("c")), body)
		}
		for _, name := range []string{"eta", "x-eta", deliveryTimeAnnotation} {
			checkReplaced(t, name, with(name, values[0]), with(name, values[1]))
		}
	}
}

func TestReplaceHeaderOfMQTT(t *testing.T) {
	with := func(value string) Stored {
		m := withProperties(expiry(60), user("zeit", value), responseTopic("r/s"), user("a", "b"))
		m.QoS, m.Retain, m.ID = 2, true, 5
		return mustPublishMQTT(t, m)
	}
	checkReplaced(t, "zeit", with("1"), with("longer"))
}
