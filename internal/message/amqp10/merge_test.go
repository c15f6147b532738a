package amqp10

import (
	"bytes"
	"testing"
)

func mapOf(elements ...[]byte) []byte {
	b, start := Begin(nil)
	return EndMap(append(b, bytes.Join(elements, nil)...), start, len(elements)/2)
}

func mergeEncoded(base, added []byte) []byte {
	a, _, _ := Cut(base)
	b, _, _ := Cut(added)
	return AppendMergedMap(nil, a, b)
}

func TestAppendMergedMap(t *testing.T) {
	a, b, one, two := AppendSymbol(nil, "a"), AppendSymbol(nil, "b"), AppendUlong(nil, 1), AppendUlong(nil, 2)
	wideA, wideOne := []byte{0xb3, 0, 0, 0, 1, 'a'}, []byte{0x80, 0, 0, 0, 0, 0, 0, 0, 1}
	for name, c := range map[string]struct{ base, added, want []byte }{
		"no base":      {nil, mapOf(a, one), mapOf(a, one)},
		"not a map":    {mapOf(a, one), []byte{0xc0, 3, 2, 0x40, 0x40}, mapOf(a, one)},
		"replaced":     {mapOf(a, one, b, one), mapOf(a, two), mapOf(b, one, a, two)},
		"repeated key": {nil, mapOf(a, one, a, two), mapOf(a, two)},
		"encodings":    {mapOf(a, a, one, a), mapOf(wideA, wideOne, wideOne, b), mapOf(wideA, wideOne, wideOne, b)},
	} {
		if got := mergeEncoded(c.base, c.added); !bytes.Equal(got, c.want) {
			t.Errorf("%s: got %x, want %x", name, got, c.want)
		}
	}
}

// FuzzAppendMergedMap checks that the result is a valid map, and that a repeated merge changes nothing.
func FuzzAppendMergedMap(f *testing.F) {
	key := AppendSymbol(nil, "a")
	f.Add(mapOf(key, AppendUlong(nil, 1)), mapOf(key, mapOf(key, key), AppendNull(nil), key))
	f.Fuzz(func(t *testing.T, base, added []byte) {
		if _, _, err := Cut(base); err != nil {
			base = nil
		}
		if _, _, err := Cut(added); err != nil {
			added = nil
		}
		merged := mergeEncoded(base, added)
		if v, rest, err := Cut(merged); err != nil || len(rest) > 0 || v.Type() != Map {
			t.Fatalf("%x is not a map: %v", merged, err)
		}
		if again := mergeEncoded(merged, added); !bytes.Equal(again, merged) {
			t.Fatalf("%x became %x", merged, again)
		}
	})
}
