package ctl

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The total is an estimate, so the last line has no percentage.
func TestBackupProgress(t *testing.T) {
	const lines = "Copied 2.0 MB of 5.0 MB (40%)\nCopied 4.0 MB of 5.0 MB (80%)\nCopied 6.0 MB\n"
	for quiet, want := range map[bool]string{false: lines, true: ""} {
		synctest.Test(t, func(t *testing.T) {
			var got strings.Builder
			r := &run{settings: settings{quiet: quiet}, errOut: &got}
			d := &download{to: io.Discard, total: 5e6, progress: r.showProgress("Copied")}
			for range 6 {
				time.Sleep(700 * time.Millisecond)
				if _, err := d.Write(make([]byte, 1e6)); err != nil {
					t.Fatal(err)
				}
			}
			if got.String() != want {
				t.Errorf("quiet %v: got %q, want %q", quiet, &got, want)
			}
		})
	}
}
