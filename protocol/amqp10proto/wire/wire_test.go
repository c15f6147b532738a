package wire

import (
	"bytes"
	"errors"
	"io"
	"math"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/leveretmq/leveret/internal/message/amqp10"
)

var smallMap = Raw("\xc1\x05\x02\xa3\x01k\x41")

type performative interface {
	Parse(body []byte) error
	Append(dst []byte, channel uint16) []byte
}

func examples() []performative {
	source := Terminus{Address: "/queues/q", Filter: smallMap, Outcomes: []string{"a", "b"}}
	return []performative{
		&Begin{Some(3), 1, 2, math.MaxUint32, Some(0)},
		&Attach{Name: strings.Repeat("n", 300), Handle: 7, Receiver: true, SenderSettleMode: Some(0),
			Source: source.Source(), InitialDeliveryCount: Some(0), MaxMessageSize: 1 << 40,
			DesiredCapabilities: []string{"c"}, Properties: smallMap},
		&Attach{},
		&Flow{IncomingWindow: 400},
		&Flow{Some(1), 2, 3, 4, Some(5), Some(600), Some(0), Some(8), true, true, smallMap},
		&Disposition{true, math.MaxUint32, 1, true, State{Code: Accepted}},
		&Disposition{First: 1, Last: 1, State: State{Code: Rejected, Error: &Error{"c", "d", smallMap}}},
		&Disposition{State: State{Code: Modified, UndeliverableHere: true, Annotations: smallMap}},
		&Detach{1, true, Errorf(NotFound, "no queue")},
	}
}

func TestPerformativesSurviveEncoding(t *testing.T) {
	for _, want := range examples() {
		f, err := NewReader(iotest.OneByteReader(bytes.NewReader(want.Append(nil, 9))), nil, 4096).Next()
		if err != nil || f.Channel != 9 {
			t.Fatalf("%+v: channel %d, %v", want, f.Channel, err)
		}
		if _, rest, err := amqp10.Cut(f.Body); err != nil || len(rest) > 0 {
			t.Errorf("%+v is not one value: %v", want, err)
		}
		got := reflect.New(reflect.TypeOf(want).Elem()).Interface().(performative)
		if err := got.Parse(f.Body); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestTransferIsDecodedInAnyEncodingWithoutAllocating(t *testing.T) {
	own := append((&TransferHead{Handle: 1, DeliveryID: 2, Settled: true}).Append(nil), "body"...)
	FinishTransfer(own, 4, true)
	fields := "\x70\x00\x00\x00\x01\x52\x02\xb0\x00\x00\x00\x04\x00\x00\x00\x02\x43\x56\x01\x41"
	list := "\xd0\x00\x00\x00\x18\x00\x00\x00\x06" + fields + "body"
	want := Transfer{Handle: 1, DeliveryID: Some(2), DeliveryTag: []byte{0, 0, 0, 2}, Settled: Some(1), More: true,
		Payload: []byte("body")}
	for _, text := range []string{string(own[HeaderSize:]), "\x00\x80\x00\x00\x00\x00\x00\x00\x00\x14" + list,
		"\x00\xa3\x12amqp:transfer:list" + list} {
		var got Transfer
		body := []byte(text)
		if err := got.Parse(body); err != nil || Code(body) != CodeTransfer || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, %v", body, got, err)
		}
	}
	var got Transfer
	if n := testing.AllocsPerRun(10, func() { _ = got.Parse(own[HeaderSize:]) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestMalformedPerformativesAreDecodeErrors(t *testing.T) {
	for name, body := range map[string]string{
		"not described":      "\x45",
		"not a list":         "\x00\x53\x13\xa1\x01x",
		"size beyond frame":  "\x00\x53\x13\xd0\xff\xff\xff\xff\x00\x00\x00\x01\x40",
		"count beyond size":  "\x00\x53\x13\xd0\x00\x00\x00\x05\xff\xff\xff\xff\x40",
		"mandatory is null":  "\x00\x53\x13\x45",
		"wrong type":         "\x00\x53\x13\xc0\x05\x04\x40\x41\x43\x43",
		"truncated field":    "\x00\x53\x13\xc0\x05\x04\x40\x43\x43\x70",
		"field beyond a map": "\x00\x53\x13\xc0\x0e\x0b\x40\x43\x43\x43\x40\x40\x40\x40\x40\x40\xc1\x09\x02",
	} {
		if e, ok := errors.AsType[*Error](new(Flow).Parse([]byte(body))); !ok || e.Condition != DecodeError {
			t.Errorf("%s: got %v", name, e)
		}
	}
}

func TestMalformedFrameHeadersAreFramingErrors(t *testing.T) {
	for _, header := range []string{"\xff\xff\xff\xff\x02", "\x00\x00\x00\x07\x02", "\x00\x00\x00\x08\x01", "\x00\x00\x00\x08\x03"} {
		_, err := NewReader(strings.NewReader(header+"\x00\x00\x00"), nil, 512).Next()
		if e, ok := errors.AsType[*Error](err); !ok || e.Condition != FramingError {
			t.Errorf("%q: got %v", header, err)
		}
	}
}

func TestReaderContinuesAfterATimeoutAndWithLargeFrames(t *testing.T) {
	var stream []byte
	sizes := []int{10, bufferSize - 100, 200, 3 * bufferSize, 1}
	for _, size := range sizes {
		start := len(stream)
		stream = append(new(TransferHead).Append(stream), bytes.Repeat([]byte{byte(size)}, size)...)
		FinishTransfer(stream[start:], size, false)
	}
	r := NewReader(iotest.TimeoutReader(iotest.HalfReader(bytes.NewReader(stream[5:]))), stream[:5:5], 1<<20)
	for _, size := range sizes {
		f, err := r.Next()
		if err == iotest.ErrTimeout {
			f, err = r.Next()
		}
		if err != nil || !bytes.Equal(f.Body[TransferHeadSize-HeaderSize:], bytes.Repeat([]byte{byte(size)}, size)) {
			t.Fatalf("frame with %d bytes: got %d bytes, %v", size, len(f.Body), err)
		}
	}
	if _, err := r.Next(); err != io.EOF {
		t.Errorf("got %v at the end", err)
	}
}

func TestRemainingWrapsAround(t *testing.T) {
	for _, c := range [][4]uint32{{0, 10, 3, 7}, {0, 3, 10, 0}, {math.MaxUint32, 10, 2, 7},
		{5, math.MaxUint32, 6, math.MaxUint32 - 1}} {
		if got := Remaining(c[0], c[1], c[2]); got != c[3] {
			t.Errorf("Remaining(%d, %d, %d) = %d, want %d", c[0], c[1], c[2], got, c[3])
		}
	}
}

func TestCloseWithALongErrorFitsTheSmallestFrame(t *testing.T) {
	if b := AppendClose(nil, Errorf(TransferLimitExceeded, "%s", strings.Repeat("é", 1000))); len(b) > MinFrameSize {
		t.Errorf("the frame has %d bytes", len(b))
	}
}

// FuzzPerformatives checks that no body causes a panic, and that an accepted one can be encoded again.
func FuzzPerformatives(f *testing.F) {
	for _, p := range examples() {
		f.Add(p.Append(nil, 0)[HeaderSize:])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		_, _ = new(Open).Parse(body), new(Transfer).Parse(body)
		_, _ = ParseEnd(body)
		_, _, _ = ParseSASLInit(body)
		_, _ = ParseSASLMechanisms(body)
		for _, p := range []performative{new(Begin), new(Attach), new(Flow), new(Disposition), new(Detach)} {
			if p.Parse(body) != nil {
				continue
			}
			encoded := p.Append(nil, 0)
			if a, ok := p.(*Attach); ok {
				source, _ := ParseSource(a.Source)
				source.Filter.Lookup("key")
				_, _ = ParseTarget(a.Target)
			}
			err := p.Parse(bytes.Clone(encoded[HeaderSize:]))
			if err != nil || !bytes.Equal(p.Append(nil, 0), encoded) {
				t.Errorf("%T changes when it is encoded again: %v", p, err)
			}
		}
	})
}
