package ctl

import (
	"io"
	"strings"
	"testing"
)

func TestEscapeOutputAcrossWrites(t *testing.T) {
	const text, want = "a\x1b[2J\r\x7f\u009b°Û\t\n", `a\u001b[2J\u000d\u007f\u009b°Û` + "\t\n"
	for cut := range len(text) {
		var got strings.Builder
		w := EscapeOutput(&got)
		io.WriteString(w, text[:cut])
		io.WriteString(w, text[cut:])
		if got.String() != want {
			t.Errorf("split at %d: got %q, want %q", cut, got.String(), want)
		}
	}
}

func TestNamesStayText(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{
		"GET /api/leveret/kafka/groups/%2F":       `200 [{"name":"=1+1","state":"Empty","member_count":0,"lag":-1}]`,
		"GET /api/leveret/kafka/groups/%2F/a%0Ab": `200 {"state":"Empty"}`,
	}}).serve(t)
	for want, args := range map[string][]string{
		`"'=1+1","Empty","0","-1"`: {"streams", "list_kafka_groups", "--formatter", "csv"},
		`group a\nb is Empty`:      {"streams", "kafka_group_status", "a\nb"},
	} {
		if got, exit := execute(t, dir, "", args...); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, %v, want %q", args, got, exit, want)
		}
	}
}
