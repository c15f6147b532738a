package conversion_test

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

func (r *run) connectMQTT(v mqtttest.Version, role string) *mqtttest.Client {
	c := mqtttest.Dial(r.t, r.mqtt, v)
	c.Timeout = timeout()
	return c.Connect(mqtttest.Packet{ClientID: r.name + role + v.String(), CleanStart: true, UserName: "guest",
		Password: "guest"})
}

func publishMQTT(v mqtttest.Version, p mqtttest.Packet) func(*run) {
	return func(r *run) {
		p.Topic = r.topic()
		r.connectMQTT(v, "publisher").Publish(p)
	}
}

func (r *run) consumeMQTT(v mqtttest.Version) receiver {
	c := r.connectMQTT(v, "subscriber")
	c.Subscribe("out/"+r.name, 1)
	c.Ping() // the search for retained messages follows SUBACK, and must not find the sample
	return func() (string, error) {
		p, err := c.Read()
		if err != nil || p.Type != mqtttest.Publish {
			return "", cmp.Or(err, fmt.Errorf("got %v", p))
		}
		// Only user properties have an order, and only if the publisher's library keeps it.
		slices.SortStableFunc(p.Properties, func(a, b mqtttest.Property) int {
			if a.ID != b.ID || strings.HasPrefix(r.name, "mqtt") || strings.HasPrefix(r.name, "amqp10") {
				return cmp.Compare(a.ID, b.ID)
			}
			return cmp.Compare(a.Name, b.Name)
		})
		text := fmt.Sprintf("topic=%q qos=%d retain=%v", p.Topic, p.QoS, p.Retain)
		for _, property := range p.Properties {
			text += " " + describeMQTTProperty(property)
		}
		return text + " payload=" + quote(p.Payload), nil
	}
}

func describeMQTTProperty(p mqtttest.Property) string {
	switch p.ID {
	case mqtttest.PayloadFormat:
		return fmt.Sprint("format=", p.Int)
	case mqtttest.MessageExpiry: // it counts down
		return fmt.Sprintf("expiry=%dh", (p.Int+3599)/3600)
	case mqtttest.ContentType:
		return "content-type=" + quote(p.Text)
	case mqtttest.ResponseTopic:
		return "response-topic=" + quote(p.Text)
	case mqtttest.CorrelationData:
		return "correlation=" + quote(p.Text)
	case mqtttest.UserProperty:
		return quote(p.Name) + "=" + quote(p.Text)
	}
	return p.String()
}

// requestSTOMP sends a frame on a new connection, and waits for its receipt. It returns the rest of the input.
func (r *run) requestSTOMP(command string, headers []string, body string) *bufio.Reader {
	c := r.dial(r.stomp)
	in := bufio.NewReader(c)
	request := func(frame, want string) {
		_, err := io.WriteString(c, frame)
		r.must(err)
		got, _, err := readSTOMP(in)
		if r.must(err); got[0] != want {
			r.t.Fatalf("got %q, want %s", got, want)
		}
	}
	request("CONNECT\naccept-version:1.2\nhost:/\nlogin:guest\npasscode:guest\n\n\x00", "CONNECTED")
	request(command+"\n"+strings.Join(headers, "\n")+"\nreceipt:r\n\n"+body+"\x00", "RECEIPT")
	return in
}

// readSTOMP returns the command and the headers of a frame, which stay escaped, and its body.
func readSTOMP(in *bufio.Reader) (lines []string, body string, err error) {
	size := 0
	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return nil, "", err
		}
		if line = line[:len(line)-1]; line != "" {
			lines = append(lines, line)
		} else if lines != nil {
			break
		}
		if text, ok := strings.CutPrefix(line, "content-length:"); ok && size == 0 {
			size, _ = strconv.Atoi(text)
		}
	}
	counted := make([]byte, size)
	if _, err := io.ReadFull(in, counted); err != nil {
		return nil, "", err
	}
	rest, err := in.ReadString(0)
	return lines, string(counted) + strings.TrimSuffix(rest, "\x00"), err
}

func publishSTOMP(body string, headers ...string) func(*run) {
	return func(r *run) { r.requestSTOMP("SEND", append(headers, "destination:/topic/"+r.key), body) }
}

func (r *run) consumeSTOMP(queue string) receiver {
	headers := []string{"id:s", "destination:/amq/queue/" + queue, "ack:client", "prefetch-count:1"}
	if isStream(queue) {
		headers = append(headers, "x-stream-offset:first")
	}
	in := r.requestSTOMP("SUBSCRIBE", headers, "")
	return func() (string, error) {
		lines, body, err := readSTOMP(in)
		if err != nil || lines[0] != "MESSAGE" {
			return "", cmp.Or(err, fmt.Errorf("got %q", lines))
		}
		// Of two headers with one name the first applies, so those keep their order.
		name := func(line string) string { return line[:strings.IndexByte(line, ':')] }
		slices.SortStableFunc(lines[1:], func(a, b string) int { return cmp.Compare(name(a), name(b)) })
		var text string
		for _, line := range lines[1:] {
			if n := name(line); n != "message-id" && n != "ack" && n != "subscription" {
				text += quote(line) + " "
			}
		}
		return text + "body=" + quote(body), nil
	}
}
