package filter

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/message/amqp10"
	"github.com/leveretmq/leveret/internal/testkit"
)

// recording holds what a stream of RabbitMQ 4.2.5 delivered to Azure/go-amqp v1.7.0, which attached one link
// for each case. Messages and filters are the client's encodings, in hexadecimal.
type recording struct {
	Messages []string
	Cases    []recordedCase
}

type recordedCase struct {
	SQL     *string  // the only filter, or else:
	Filters []string // the values of the filter set, in the order in which they were sent
	About   string   // the names and contents of Filters; a colon precedes a symbol
	Kept    []int    // if there are several filters, those that the attach reply had
	// Result has an x for each delivered message and a dot for the others. It is "invalid" if the attach
	// reply had none of the filters, and "crash" if the session ended with amqp:internal-error.
	Result string
}

// recordedAt lies between the times that the cases compare with UTC().
const recordedAt = 1_800_000_000_000

// differences lists Leveret's results where they are not RabbitMQ's. docs/reference/stream-filtering.md explains them.
// A key is the first 32 bytes of the expression or of About.
var differences = map[string]string{
	// RabbitMQ ends the session.
	"n < 1.0E999":            "invalid",
	"n * 1.0E308 > 0":        "...............",
	"sql-filter symbol(b)":   "invalid",
	"sql-filter {n: int(5)}": ".x.xx..........",
	// RabbitMQ's regular expressions treat a line feed specially.
	"line LIKE 'a_b'": ".............x.",
	"line LIKE '%b%'": ".............x.",
	"end LIKE 'a_'":   "...............",
	// RabbitMQ accepts an SQL filter only under the name sql-filter.
	"amqp:sql-filter 'b'": ".x...x.........",
	"other 'b'":           ".x...x.........",
	// Limits: an integer of 400 digits, and a name of 256 bytes.
	"n < 9999999999999999999999999999": "invalid",
	"application {kkkkkkkkkkkkkkkkkkk": "invalid",
}

func loadRecording(t testing.TB) (r recording, messages []*amqp10.Message) {
	data, err := os.ReadFile("testdata/rabbitmq-4.2.5.json")
	if err == nil {
		err = json.Unmarshal(data, &r)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range r.Messages {
		messages = append(messages, parseMessage(t, testkit.Unhex(t, text)))
	}
	return r, messages
}

func parseMessage(t testing.TB, encoded []byte) *amqp10.Message {
	var m amqp10.Message
	if err := m.Parse(encoded); err != nil {
		t.Fatal(err)
	}
	return &m
}

func (c *recordedCase) encodedFilters(t testing.TB) (set [][]byte) {
	if c.SQL != nil {
		return [][]byte{amqp10.AppendString(amqp10.AppendDescriptor(nil, 0x120), *c.SQL)}
	}
	for _, text := range c.Filters {
		set = append(set, testkit.Unhex(t, text))
	}
	return set
}

// attach does with a filter set what a front end does. It also encodes and decodes the arguments, as the
// way to another node does. f is nil if no filter is valid.
func attach(t testing.TB, set [][]byte) (f *Filter, kept []int) {
	var args message.Table
	for i, encoded := range slices.Backward(set) {
		v, _, err := amqp10.Cut(encoded)
		if err != nil {
			t.Fatal(err)
		}
		if arg, err := Argument(v); err == nil && Check(append(args, arg)) == nil {
			args, kept = append(args, arg), slices.Insert(kept, 0, i)
		}
	}
	p, err := message.ParseProperties((&message.Properties{Flags: message.FlagHeaders, Headers: args}).Append(nil))
	if err != nil {
		t.Fatal(err)
	}
	f, invalid := Compile(p.Headers)
	if invalid != nil {
		t.Fatalf("the arguments %v are no longer valid: %v", args, invalid)
	}
	return f, kept
}

func result(f *Filter, messages []*amqp10.Message) (text string) {
	if f == nil {
		return "invalid"
	}
	for _, m := range messages {
		if f.Match(m, recordedAt) {
			text += "x"
		} else {
			text += "."
		}
	}
	return text
}

func TestResultsAreRabbitMQs(t *testing.T) {
	r, messages := loadRecording(t)
	different := 0
	for _, c := range r.Cases {
		name, want := c.About, c.Result
		if c.SQL != nil {
			name = *c.SQL
		}
		if ours, ok := differences[name[:min(len(name), 32)]]; ok && ours != want {
			want = ours
			different++
		}
		f, kept := attach(t, c.encodedFilters(t))
		if got := result(f, messages); got != want || c.Kept != nil && !slices.Equal(kept, c.Kept) {
			t.Errorf("%.100q: got %s with filters %v, want %s %v", name, got, kept, want, c.Kept)
		}
	}
	if different != len(differences) || len(r.Cases) < 500 {
		t.Errorf("%d of %d cases differ, but %d differences are listed", different, len(r.Cases), len(differences))
	}
}

func TestMatchDoesNotAllocate(t *testing.T) {
	r, messages := loadRecording(t)
	var filters []*Filter
	for _, c := range r.Cases {
		if f, _ := attach(t, c.encodedFilters(t)); f != nil {
			filters = append(filters, f)
		}
	}
	allocs := testing.AllocsPerRun(3, func() {
		for _, f := range filters {
			for _, m := range messages {
				f.Match(m, recordedAt)
			}
		}
	})
	if allocs != 0 {
		t.Errorf("%d filters allocate %v times", len(filters), allocs)
	}
}
