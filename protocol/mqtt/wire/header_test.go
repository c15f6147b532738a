package wire

import (
	"errors"
	"testing"
)

// codeOf returns the code of a decoder's error, or Success.
func codeOf(t *testing.T, err error) Code {
	t.Helper()
	if err == nil {
		return Success
	}
	e, ok := errors.AsType[*Error](err)
	if !ok || !e.Code.Failed() || e.Text == "" {
		t.Fatalf("the error %#v has no failure code or no text", err)
	}
	return e.Code
}

func TestParseHeader(t *testing.T) {
	for remaining, size := range map[int]int{0: 2, 127: 2, 128: 3, 16_383: 3, 16_384: 4, 2_097_151: 4, 2_097_152: 5,
		MaxRemaining: 5} {
		b := AppendVarint([]byte{0x3B}, remaining)
		if len(b) != size || VarintSize(remaining) != size-1 {
			t.Errorf("%d is encoded as % X, and VarintSize is %d", remaining, b[1:], VarintSize(remaining))
		}
		for n := range size {
			if _, complete, err := ParseHeader(b[:n]); complete || err != nil {
				t.Errorf("% X: complete = %t, %v", b[:n], complete, err)
			}
		}
		h, complete, err := ParseHeader(append(b, 0xFF))
		if h != (Header{TypePublish, 0xB, size, remaining}) || !complete || err != nil {
			t.Errorf("% X: %+v, %t, %v", b, h, complete, err)
		}
	}
	for _, b := range []string{"\x00\x00", "\x30\x80\x80\x80\x80"} {
		if _, _, err := ParseHeader([]byte(b)); codeOf(t, err) != MalformedPacket {
			t.Errorf("% X: %v", b, err)
		}
	}
}

func TestCheckFlags(t *testing.T) {
	for header, valid := range map[string][3]bool{ // in 3.1, 3.1.1 and 5.0
		"\x3D\x00":     {true, true, true},
		"\x36\x00":     {false, false, false},
		"\x38\x00":     {true, false, false},
		"\x62\x00":     {true, true, true},
		"\x6A\x00":     {true, false, false},
		"\x80\x00":     {true, false, false},
		"\xA2\x00":     {true, true, true},
		"\xE1\x00":     {true, false, false},
		"\xC0\x01":     {false, false, false},
		"\xF0\x00":     {false, false, true},
		"\xC0\x80\x00": {true, true, false},
	} {
		h, _, _ := ParseHeader([]byte(header))
		for i, v := range versions {
			if err := CheckFlags(h, v); (codeOf(t, err) == Success) != valid[i] {
				t.Errorf("% X in %v: %v", header, v, err)
			}
		}
	}
}

func TestNames(t *testing.T) {
	for got, want := range map[string]string{
		TypeConnect.String(): "CONNECT", TypeAuth.String(): "AUTH", Type(0).String(): "packet type 0",
		V311.String(): "3.1.1", Version(9).String(): "level 9",
		Code(0x8E).String(): "session taken over", Code(3).String(): "reason code 0x03",
		Code(0xFF).String():                    "reason code 0xFF",
		Errorf(QuotaExceeded, "%d", 7).Error(): "quota exceeded: 7",
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
