package wire

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// parseAll parses input in pieces of step bytes, which it moves in memory as a reader does. The last result is the
// error, if there is one.
func parseAll(input []byte, step, maxBytes int) (results []string) {
	var p Parser
	var have []byte
	for piece := range slices.Chunk(input, step) {
		old := have
		have = slices.Concat(have, piece)
		for clear(old); ; {
			f, n, err := p.Next(have, maxBytes)
			if e, ok := errors.AsType[*Error](err); ok {
				return append(results, fmt.Sprintf("error, too large: %t", e.TooLarge))
			}
			if have = have[n:]; f == nil {
				break
			}
			results = append(results, describe(f))
		}
	}
	return results
}

func describe(f *Frame) string {
	s := string(f.Command)
	for _, h := range f.Headers {
		s += fmt.Sprintf(" %q=%q", h.Name, h.Value)
	}
	return fmt.Sprintf("%s %q", s, f.Body)
}

const (
	isMalformed = "error, too large: false"
	isTooLarge  = "error, too large: true"
)

var parserCases = map[string][]string{
	"A\n\n\x00B\n\nb\x00":                           {`A ""`, `B "b"`},
	"\n\r\n\x00A\r\nk:v\r\n\r\n\r\n\x00\r\n":        {`A "k"="v" "\r\n"`},
	"A\nk:1\nid:2\nk:3\nid:4\n:\nc:a:b\n\n\x00":     {`A "k"="1" "id"="2" ""="" "c"="a:b" ""`},
	"A\n\\c\\\\:\\n\\r\nk:\\\\n\n\n\x00":            {`A ":\\"="\n\r" "k"="\\n" ""`},
	"SEND\ncontent-length: 2\n\n\x00\x00\x00":       {`SEND "content-length"=" 2" "\x00\x00"`},
	"ACK\ncontent-length:9\n\nab\x00":               {`ACK "content-length"="9" "ab"`},
	"A\n\n\x00SEND\ncontent-length:3\n\nabc":        {`A ""`},
	"SEND\ncontent-length:1\n\nab\x00":              {isMalformed},
	"SEND\ncontent-length:-1\n\n":                   {isMalformed},
	"SEND\ncontent-length:\n\n":                     {isMalformed},
	"SEND\ncontent-length:99999999999999999999\n\n": {isMalformed},
	"SEND\ncontent-length:9223372036854775807\n\n":  {isTooLarge},
	"A\nk\n":                      {isMalformed},
	"A\nk:\\t\n":                  {isMalformed},
	"A\nk:v\\\n":                  {isMalformed},
	"A\nk:a\rb\n":                 {isMalformed},
	"\rA\n":                       {isMalformed},
	"SEND\ncontent-length:99\n\n": {isTooLarge},
	"A\n\n" + strings.Repeat("x", 96) + "\x00": {`A "` + strings.Repeat("x", 96) + `"`},
	"A\n\n" + strings.Repeat("x", 97) + "\x00": {isTooLarge},
	strings.Repeat("x", 101):                   {isTooLarge},
}

func TestParserInPieces(t *testing.T) {
	for input, want := range parserCases {
		for step := 1; step <= len(input); step++ {
			if got := parseAll([]byte(input), step, 100); !slices.Equal(got, want) {
				t.Fatalf("%q in pieces of %d bytes: got %q, want %q", input, step, got, want)
			}
		}
	}
}

func TestHeaderLimits(t *testing.T) {
	for head, accepted := range map[string]bool{
		strings.Repeat("k:v\n", MaxHeaders):               true,
		strings.Repeat("k:v\n", MaxHeaders+1):             false,
		"k:" + strings.Repeat("v", MaxHeadBytes-6) + "\n": true,
		"k:" + strings.Repeat("v", MaxHeadBytes-5) + "\n": false,
	} {
		got := parseAll([]byte("A\n"+head+"\n\x00"), 1000, math.MaxInt)
		if len(got) != 1 || (got[0] != isTooLarge) != accepted {
			t.Errorf("%d bytes of headers: got %.40q, want accepted: %t", len(head), got, accepted)
		}
	}
}

func TestParserDoesNotAllocate(t *testing.T) {
	var p Parser
	input := []byte("SEND\ndestination:/queue/a\\cb\ncontent-length:2\nk:v\n\nab\x00")
	if n := testing.AllocsPerRun(100, func() {
		if f, _, _ := p.Next(input, 100); f == nil {
			t.Fatal("no frame")
		}
		p.Reset()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// FuzzParser checks that the frames do not depend on how the input is split, and that they survive encoding.
func FuzzParser(f *testing.F) {
	for input := range parserCases {
		f.Add([]byte(input), uint8(0))
	}
	f.Fuzz(func(t *testing.T, input []byte, step uint8) {
		const maxBytes = 1 << 20
		whole := parseAll(input, len(input)+1, maxBytes)
		if pieces := parseAll(input, int(step)+1, maxBytes); !slices.Equal(whole, pieces) {
			t.Fatalf("whole: %q, in pieces: %q", whole, pieces)
		}
		frame, _, _ := new(Parser).Next(input, maxBytes)
		if frame == nil {
			return
		}
		b := append(bytes.Clone(frame.Command), '\n')
		for _, h := range frame.Headers {
			b = AppendHeader(b, h.Name, h.Value)
		}
		b = append(append(AppendBodyStart(b, 0), frame.Body...), End...)
		if again := parseAll(b, len(b), maxBytes); !slices.Equal(again, whole[:1]) && len(b) < MaxHeadBytes {
			t.Fatalf("parsed %q, and after encoding %q", whole[0], again)
		}
	})
}

func FuzzParseInt(f *testing.F) {
	for _, s := range []string{"", "-", "+7", " 12 ", "1 2", "9223372036854775807", "9223372036854775808", "0x1", "/"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		want, err := strconv.ParseInt(strings.Trim(s, " "), 10, 64)
		if got, ok := ParseInt([]byte(s)); want != math.MinInt64 && (ok != (err == nil) || ok && got != want) {
			t.Errorf("ParseInt(%q) = %d, %t", s, got, ok)
		}
	})
}
