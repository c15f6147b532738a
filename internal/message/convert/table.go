package convert

import (
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// Table converts an AMQP 1.0 map, such as the arguments of a queue, to a field table. It leaves out the pairs that
// have no equivalent. Null gives an empty table.
func Table(m amqp10.Value) (message.Table, error) {
	t, _, err := message.ParseTable(appendTable091(nil, m))
	return t, err
}

// AppendMap appends a field table as an AMQP 1.0 map with string keys.
func AppendMap(dst []byte, t message.Table) []byte {
	dst, start := amqp10.Begin(dst)
	for fields := message.AppendTable(nil, t)[4:]; len(fields) > 0; {
		var name, value []byte
		name, value, fields = cutField(fields)
		dst = appendValue10(amqp10.AppendString(dst, name), value)
	}
	return amqp10.EndMap(dst, start, len(t))
}
