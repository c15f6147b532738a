package ctl

import (
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
)

// TestDrainAsksOnTerminal checks that drain moves a queue only after a yes. The node refuses the move,
// so the exit code shows whether drain tried it.
func TestDrainAsksOnTerminal(t *testing.T) {
	n := &fakeNode{responses: map[string]string{
		"GET /api/overview":                   `200 {"node":"n@h"}`,
		"POST /process/drain":                 `204 `,
		"GET /api/nodes":                      `200 [{"name":"n@h","running":true,"being_drained":true},{"name":"m@h","running":true}]`,
		"GET /api/queues":                     `200 [{"vhost":"/","name":"q","type":"classic","node":"n@h","durable":true,"messages":1}]`,
		"POST /api/leveret/queues/%2F/q/move": `400 {"reason":"a mirroring policy places it"}`,
	}}
	socket := filepath.Join(n.serve(t), "ctl.sock")
	for answer, tries := range map[string]bool{"y\n": true, "\n": false} {
		master, program := terminal(t)
		if _, err := master.WriteString(answer); err != nil {
			t.Fatal(err)
		}
		root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
		root.AddCommand(Commands(func(bool) NodeLocation { return NodeLocation{Socket: socket} })...)
		root.SetIn(program)
		root.SetErr(program)
		root.SetOut(io.Discard)
		root.SetArgs([]string{"upgrade", "drain"})
		err := root.Execute()
		exit, failed := errors.AsType[*Exit](err)
		if (err != nil) != tries || tries && (!failed || exit.Code != exitUnavailable ||
			!strings.Contains(exit.Text, "1 of 1 queues were not moved")) {
			t.Errorf("answer %q: %v", answer, err)
		}
	}
}

// TestDrainTakesSilenceAsNo reads from a pipe, because a read from a terminal stops virtual time.
func TestDrainTakesSilenceAsNo(t *testing.T) {
	for seconds, want := range map[float64]time.Duration{2: 2 * time.Second, 0: maxAnswerWait, 3600: maxAnswerWait} {
		synctest.Test(t, func(t *testing.T) {
			in, keyboard := io.Pipe()
			defer keyboard.Close()
			r := &run{settings: settings{timeoutSeconds: seconds}, in: in, errOut: io.Discard}
			began := time.Now()
			if yes := r.askToMove(); yes || time.Since(began) != want {
				t.Errorf("--timeout %v: got %t after %v, want false after %v", seconds, yes, time.Since(began), want)
			}
		})
	}
}
