package mqtt

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// fuzzSeparator separates the packets of an input, so that a mutation need not adjust their lengths. A part without
// bytes toggles the disk alarm.
const fuzzSeparator = "\xfe\xfd"

// FuzzConnection checks that no sequence of packets makes the server panic, leak, or send an invalid packet.
func FuzzConnection(f *testing.F) {
	type p = mqtttest.Packet
	filters := []mqtttest.Filter{{Topic: "a/#", QoS: 2}, {Topic: "$share/g/+/b", QoS: 1}, {Topic: "#"}}
	for _, v := range []mqtttest.Version{v311, v5} {
		for _, packets := range [][]p{
			{{Type: mqtttest.Subscribe, ID: 1, Filters: filters}, {Type: mqtttest.Publish, Topic: "a/b", QoS: 2, ID: 1},
				{Type: mqtttest.Pubrel, ID: 1}, {Type: mqtttest.Pubrec, ID: 1}, {Type: mqtttest.Puback, ID: 2},
				{Type: mqtttest.Unsubscribe, ID: 2, Filters: filters}, {Type: mqtttest.Pubcomp, ID: 1}},
			{{Type: mqtttest.Publish, Topic: "a.b", QoS: 1, ID: 1, Retain: true, Payload: "x", Properties: mqtttest.Properties{
				mqtttest.Int(mqtttest.TopicAlias, 1), mqtttest.Int(mqtttest.MessageExpiry, 9), mqtttest.User("k", "v")}},
				{Type: mqtttest.Subscribe, ID: 1, Filters: filters}, {Type: mqtttest.Pingreq}, {Type: mqtttest.Disconnect}},
		} {
			var parts [][]byte
			for _, packet := range packets {
				parts = append(parts, append(packet.Encode(v)[:1:1], packet.Body(v)...))
			}
			input := bytes.Join(parts, []byte(fuzzSeparator))
			f.Add(v == v5, true, input)
			f.Add(v == v5, false, append([]byte(fuzzSeparator), input...))
		}
	}
	f.Fuzz(func(t *testing.T, isV5, clean bool, input []byte) {
		withNode(t, Settings{}, func(n *testNode) {
			v := v311
			if isV5 {
				v = v5
			}
			c := n.dial(v).Connect(p{ClientID: "c", CleanStart: clean, Will: &p{Topic: "a/will", Retain: true, Payload: "x"},
				Properties: mqtttest.Properties{mqtttest.Int(mqtttest.TopicAliasMaximum, 2)}})
			read := make(chan struct{})
			go func() {
				defer close(read)
				for err := error(nil); err == nil; {
					_, err = c.Read() // checks each packet
				}
			}()
			alarm := false
			for part := range strings.SplitSeq(string(input), fuzzSeparator) {
				if part == "" {
					alarm = !alarm
					n.broker.Alarms.Force(broker.DiskAlarm, alarm)
				} else if c.Write(mqtttest.Frame(part[0], []byte(part[1:]))) != nil {
					break
				}
				pass(time.Millisecond)
			}
			n.broker.Alarms.Force(broker.DiskAlarm, false)
			c.Close()
			<-read
			n.connect(v5, "c").Ping()
		})
	})
}
