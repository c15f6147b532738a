package admin

import (
	"math"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
)

func TestNamesStayText(t *testing.T) {
	items, _ := ctl.Parse([]byte(`[{"name":"=a\nb\tc","arguments":{"x\ny":-1},"payload":"1\n2"}]`))
	for _, f := range formats {
		if f.print == nil {
			continue
		}
		g, err := (&layout{maxDepth: math.MaxInt}).grid(items.([]any))
		if err != nil {
			t.Fatal(err)
		}
		f.print(g)
		got := g.String()
		if !strings.Contains(got, `=a\nb\tc`) || strings.Contains(got, "x\ny") ||
			f.name == "tsv" && got != `'=a\nb\tc`+"\t-1\t"+`1\n2`+"\n" || f.name == "long" && !strings.Contains(got, "1\n2") {
			t.Errorf("%s: %q", f.name, got)
		}
	}
}
