package conversion_test

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

// The descriptions keep the types of values. They sort tables and maps, whose order has no meaning.

var longRun = regexp.MustCompile(`v{100,}`)

// quote quotes text, and shortens the long values of the samples.
func quote[T string | []byte](s T) string {
	return longRun.ReplaceAllStringFunc(fmt.Sprintf("%q", s), func(run string) string {
		return fmt.Sprintf("<%d v>", len(run))
	})
}

// describeAMQP091 describes the route, the properties that are set, and the body.
func describeAMQP091(d amqp.Delivery) string {
	var fields []string
	for _, name := range strings.Fields("Exchange RoutingKey ContentType ContentEncoding DeliveryMode Priority " +
		"CorrelationId ReplyTo Expiration MessageId Timestamp Type UserId AppId Headers") {
		if v := reflect.ValueOf(d).FieldByName(name); !v.IsZero() {
			fields = append(fields, name+"="+describeField(v.Interface()))
		}
	}
	return strings.Join(append(fields, "body="+quote(d.Body)), " ")
}

func describeField(value any) string {
	var elements []string
	switch v := value.(type) {
	case nil:
		return "void"
	case string:
		return quote(v)
	case []byte:
		return "bytes:" + quote(v)
	case time.Time:
		return fmt.Sprint("time:", v.Unix())
	case amqp.Table:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			elements = append(elements, quote(name)+"="+describeField(v[name]))
		}
		return "{" + strings.Join(elements, " ") + "}"
	case []any:
		for _, e := range v {
			elements = append(elements, describeField(e))
		}
		return "[" + strings.Join(elements, " ") + "]"
	}
	return fmt.Sprintf("%T:%v", value, value)
}

var (
	sectionNames = strings.Fields("header delivery-annotations annotations properties application data sequence " +
		"value footer")
	typeNames = strings.Fields("null bool ubyte ushort uint ulong byte short int long float double decimal char " +
		"time uuid binary string symbol list map array")
	fieldNames = map[uint64][]string{
		amqp10.SectionHeader: strings.Fields("durable priority ttl first-acquirer delivery-count"),
		amqp10.SectionProperties: strings.Fields("message-id user-id to subject reply-to correlation-id content-type " +
			"content-encoding absolute-expiry-time creation-time group-id group-sequence reply-to-group-id"),
	}
)

// describeAMQP10 describes the sections of a message.
func describeAMQP10(encoded []byte) (string, error) {
	var sections []string
	for len(encoded) > 0 {
		section, v, rest, err := amqp10.CutSection(encoded)
		if err != nil {
			return "", err
		}
		text := describeValue(v)
		if names := fieldNames[section]; names != nil {
			var fields []string
			for i, e := 0, v.Elements(); e.Len() > 0; i++ {
				if field := e.Next(); field.Type() != amqp10.Null {
					fields = append(fields, names[i]+"="+describeValue(field))
				}
			}
			text = "{" + strings.Join(fields, " ") + "}"
		}
		sections, encoded = append(sections, sectionNames[section-amqp10.SectionHeader]+"="+text), rest
	}
	return strings.Join(sections, " "), nil
}

func describeValue(v amqp10.Value) string {
	name := typeNames[v.Type()]
	var elements []string
	switch t := v.Type(); {
	case t == amqp10.Null:
		return name
	case t == amqp10.Bool:
		return fmt.Sprint(v.Bool())
	case t <= amqp10.Ulong || t == amqp10.Char:
		return fmt.Sprint(name, ":", v.Uint())
	case t <= amqp10.Long || t == amqp10.Timestamp:
		return fmt.Sprint(name, ":", v.Int())
	case t <= amqp10.Double:
		return fmt.Sprint(name, ":", v.Float())
	case t == amqp10.String:
		return quote(v.Bytes())
	case t == amqp10.Symbol:
		return ":" + strings.Trim(quote(v.Bytes()), `"`)
	case t == amqp10.UUID:
		return fmt.Sprintf("uuid:%x", v.Bytes())
	case t < amqp10.List:
		return name + ":" + quote(v.Bytes())
	case t == amqp10.Map:
		for e := v.Elements(); e.Len() > 0; {
			elements = append(elements, describeValue(e.Next())+"="+describeValue(e.Next()))
		}
		slices.Sort(elements)
		return "{" + strings.Join(elements, " ") + "}"
	}
	for e := v.Elements(); e.Len() > 0; {
		elements = append(elements, describeValue(e.Next()))
	}
	return name + "[" + strings.Join(elements, " ") + "]"
}
