package wire

import (
	"bytes"
	"encoding/hex"
	"errors"
	"reflect"
	"strings"
	"testing"
)

// fieldsOf returns a frame without its header.
func fieldsOf(f Frame) []byte { return f.End()[HeaderSize:] }

func begin() Frame { return Begin(nil, 0, 1) }

// requests pairs encoded fields with what they decode to.
var requests = []struct {
	fields Frame
	want   Request
}{
	{begin(), Request{Key: Heartbeat}},
	{begin().Uint8(1).Uint16(2), Request{Key: Credit, ID: 1, Credit: 2}},
	{begin().Text("a").Text("s").Uint64(3), Request{Key: StoreOffset, Name: "a", Stream: "s", Offset: OffsetSpec{Value: 3}}},
	{begin().Uint32(1).Uint32(2), Request{Key: Tune, FrameMax: 1, Heartbeat: 2}},
	{begin().Uint32(9).Uint8(1).Uint16(0xffff).Text("s"), Request{Key: DeclarePublisher, Correlation: 9, ID: 1, Stream: "s"}},
	{begin().Uint32(0).Text("key").Text("s"), Request{Key: Route, Name: "key", Stream: "s"}},
	{begin().Uint32(0).Uint8(1).Text("s").OffsetSpec(OffsetSpec{OffsetTimestamp, 5}).Uint16(2),
		Request{Key: Subscribe, ID: 1, Stream: "s", Offset: OffsetSpec{OffsetTimestamp, 5}, Credit: 2}},
	{begin().Uint32(0).Text("x").Texts([]string{"p"}).Texts([]string{"k"}).Properties(Properties{{"a", "b"}}),
		Request{Key: CreateSuperStream, Stream: "x", Streams: []string{"p"}, BindingKeys: []string{"k"},
			Properties: Properties{{"a", "b"}}}},
	{begin().Uint32(0).Text("PLAIN").Count(1).Uint8('x'), Request{Key: SASLAuthenticate, Name: "PLAIN", SASLData: "x"}},
	{begin().Uint32(0).Text("EXTERNAL").Count(-1), Request{Key: SASLAuthenticate, Name: "EXTERNAL"}},
	{begin().Uint32(0).Count(1).Uint16(8).Uint16(1).Uint16(2),
		Request{Key: ExchangeCommandVersions, Versions: []VersionRange{{Deliver, 1, 2}}}},
	{begin().Uint32(0).Code(OK).OffsetSpec(OffsetSpec{Type: OffsetNext}),
		Request{Key: ConsumerUpdate | Response, Code: OK, Offset: OffsetSpec{Type: OffsetNext}}},
}

func TestParseRequest(t *testing.T) {
	for _, test := range requests {
		key, fields := test.want.Key, fieldsOf(test.fields)
		if got, err := ParseRequest(key, 1, fields); err != nil || !reflect.DeepEqual(got, test.want) {
			t.Errorf("command %v: got %+v and %v, want %+v", key, got, err, test.want)
		}
		for n := range fields {
			if _, err := ParseRequest(key, 1, fields[:n]); !errors.Is(err, ErrTruncated) {
				t.Errorf("command %v cut to %d bytes: %v", key, n, err)
			}
		}
	}
	many := fieldsOf(begin().Uint32(0).Texts(make([]string, MaxItems+1)))
	if _, err := ParseRequest(Metadata, 1, many); !errors.Is(err, ErrTooMany) {
		t.Errorf("too many streams: %v", err)
	}
}

// filteredPublish holds the fields of version 2 of Publish, with a filter value and without one.
var filteredPublish = fieldsOf(begin().Uint8(3).Count(2).
	Uint64(7).Text("red").Count(1).Uint8('a').Uint64(8).Uint16(0xffff).Count(0))

func TestParsePublishDoesNotAllocate(t *testing.T) {
	var m Messages
	allocations := testing.AllocsPerRun(10, func() {
		err := m.ParsePublish(2, filteredPublish)
		if err != nil || m.Publisher != 3 || m.Count != 2 ||
			!m.Next() || m.ID != 7 || string(m.Filter) != "red" || string(m.Entry) != "\x00\x00\x00\x01a" ||
			!m.Next() || m.ID != 8 || len(m.Filter) != 0 || len(m.Entry) != 4 || m.Next() {
			t.Fatalf("got %+v and %v", m, err)
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestDeliverEncoding(t *testing.T) {
	c := &Chunk{Offset: 5, Time: 6, Entries: 1, Records: 2, Data: [][]byte{[]byte("1234"), []byte("56789")}}
	want := strings.ReplaceAll("ff 00000046 0008 0002 03 0000000000000004 50 00 0001 00000002 0000000000000006 "+
		"0000000000000001 0000000000000005 cbf43926 00000009 00000000 00000000 313233343536373839", " ", "")
	frame := AppendDeliver([]byte{0xff}, 2, 3, 4, c)
	if got := hex.EncodeToString(frame); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	frame[len(frame)-1]++
	d := NewDecoder(frame[1+HeaderSize+9:])
	if d.Chunk(); !errors.Is(d.Err(), ErrChecksum) {
		t.Errorf("a corrupt chunk: %v", d.Err())
	}
}

// FuzzParseRequest checks that a request never holds more elements than its frame has bytes.
func FuzzParseRequest(f *testing.F) {
	for _, test := range requests {
		f.Add(uint16(test.want.Key), fieldsOf(test.fields))
	}
	f.Fuzz(func(t *testing.T, key uint16, fields []byte) {
		r, _ := ParseRequest(Key(key), 1, fields)
		if n := len(r.Streams) + len(r.BindingKeys) + len(r.Properties) + len(r.Versions); n > len(fields) {
			t.Errorf("%d elements from %d bytes", n, len(fields))
		}
	})
}

// FuzzParsePublish checks that the entries of an accepted frame account for all of its bytes.
func FuzzParsePublish(f *testing.F) {
	f.Add(true, filteredPublish)
	f.Add(false, fieldsOf(begin().Uint8(0).Count(1).Uint64(1).Uint8(0x80).Uint16(1).Count(4).Count(4).Count(0)))
	f.Fuzz(func(t *testing.T, filtered bool, fields []byte) {
		version, overhead := uint16(1), 8
		if filtered {
			version, overhead = 2, 10
		}
		var m Messages
		if m.ParsePublish(version, fields) != nil {
			return
		}
		count, size := 0, 5
		for ; m.Next(); count++ {
			size += overhead + len(m.Filter) + len(m.Entry)
		}
		if count != m.Count || size != len(fields) {
			t.Errorf("%d of %d entries cover %d of %d bytes", count, m.Count, size, len(fields))
		}
	})
}

// FuzzChunk checks that an accepted chunk survives encoding.
func FuzzChunk(f *testing.F) {
	f.Add(AppendDeliver(nil, 1, 0, 0, &Chunk{Entries: 1, Records: 1, Data: [][]byte{{0, 0, 0, 0}}})[HeaderSize+1:])
	f.Fuzz(func(t *testing.T, data []byte) {
		d := NewDecoder(data)
		c := d.Chunk()
		if d.Finish() != nil {
			return
		}
		again := NewDecoder(AppendDeliver(nil, 1, 0, 0, &c)[HeaderSize+1:]).Chunk()
		if again.Offset != c.Offset || again.Records != c.Records || !bytes.Equal(again.Data[0], c.Data[0]) {
			t.Errorf("got %+v, want %+v", again, c)
		}
	})
}
