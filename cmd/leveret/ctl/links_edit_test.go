package ctl

import (
	"strings"
	"testing"
)

func TestPauseSaysWhatItCannotCheck(t *testing.T) {
	n := &fakeNode{responses: map[string]string{"PUT /api/leveret/links/shovel/%2F/s/pause": "204"}}
	out, exit := execute(t, n.serve(t), "", "ctl", "pause_shovel", "s")
	if exit != nil || !strings.Contains(out, "cannot check per-message TTLs") {
		t.Errorf("got %q, %v", out, exit)
	}
}
