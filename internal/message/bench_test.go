package message

import "testing"

func BenchmarkScanProperties(b *testing.B) {
	p := allProperties()
	headers := Properties{Flags: FlagHeaders, Headers: Table{{"a", "text"}, {"b", int32(1)}, {"c", Table{{"d", true}}}}}
	for _, c := range []struct {
		name  string
		props []byte
	}{{"plain", []byte("\x10\x00\x02")}, {"headers", headers.Append(nil)}, {"all", p.Append(nil)}} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				if _, err := ScanProperties(c.props); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
