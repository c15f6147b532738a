//go:build !race

package message

import "testing"

func TestScanTableDoesNotAllocate(t *testing.T) {
	var table Table
	for _, c := range valueTypeCases {
		table = append(table, Field{c.name, c.value})
	}
	fields := AppendTable(nil, table)[4:]
	seen := 0
	count := func(_ []byte, _ byte, value []byte) bool { seen += len(value); return true }
	if n := testing.AllocsPerRun(200, func() { _ = ScanTable(fields, count) }); n != 0 || seen == 0 {
		t.Errorf("%v allocations", n)
	}
}
func TestHotPathsDoNotAllocate(t *testing.T) {
	p := allProperties()
	props, plain := p.Append(nil), []byte("\x10\x00\x02")
	route, dst := AppendRoute(nil, "exchange", "routing.key"), make([]byte, 0, 64)
	for _, c := range []struct {
		name string
		do   func()
	}{
		{"AppendRoute", func() { dst = AppendRoute(dst[:0], "exchange", "key") }},
		{"SplitRoute", func() { _, _ = SplitRoute(route) }},
		{"ScanProperties, all of them", func() { _, _ = ScanProperties(props) }},
		{"ScanProperties, delivery-mode", func() { _, _ = ScanProperties(plain) }},
	} {
		if n := testing.AllocsPerRun(200, c.do); n != 0 {
			t.Errorf("%s allocates %v times", c.name, n)
		}
	}
}
