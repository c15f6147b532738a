package ctl

import (
	"math"
	"regexp"
	"strings"
	"testing"
)

// TestExamplesParse checks that every example in the help has valid flags and a valid number of
// arguments for its command.
func TestExamplesParse(t *testing.T) {
	word := regexp.MustCompile(`'[^']*'|\S+`)
	for _, tool := range Commands(func(bool) NodeLocation { return NodeLocation{} }) {
		for _, c := range append(tool.Commands(), tool) {
			if c.Example == "" {
				continue
			}
			line, _, _ := strings.Cut(c.Example, " > ")
			found, args, err := tool.Find(word.FindAllString(line, -1)[2:]) // after "leveret TOOL"
			if err == nil {
				err = found.ParseFlags(args)
			}
			if err == nil {
				err = found.ValidateArgs(found.Flags().Args())
			}
			if err != nil || c != tool && found != c || found.HasSubCommands() {
				t.Errorf("example %q of %s runs %s: %v", c.Example, c.Name(), found.Name(), err)
			}
		}
	}
}

// TestNodeReasons pins the reasons that nodes of every release send, and checks the text that the
// tool prints for them.
func TestNodeReasons(t *testing.T) {
	for sent, want := range map[string]string{
		"the broker on this node is stopped":                 "start it with 'leveret ctl start_app'",
		"the broker on this node runs":                       "stop it with 'leveret ctl stop_app'",
		"the node accepts no clients yet: it waits for: m@h": "it is waiting for: m@h",
		"there is no order force_gc":                         `does not support the command "force_gc"`,
	} {
		n := &fakeNode{responses: map[string]string{"POST /process/force_gc": `503 {"reason":"` + sent + `"}`}}
		_, exit := execute(t, n.serve(t), "", "ctl", "force_gc")
		if exit == nil || !strings.Contains(strings.ToLower(exit.Text), want) {
			t.Errorf("%s: got %v, want %q", sent, exit, want)
		}
	}
}

func TestArgumentCountFollowsTheUsage(t *testing.T) {
	const many = math.MaxInt
	for use, want := range map[string][2]int{
		"a": {0, 0}, "a X y|z": {2, 2}, "a [FILE|-]": {0, 1}, "a X [Y Z]": {1, 3}, "a --stream S": {0, 0},
		"a X ...": {1, many}, "a X [Y ...]": {1, many}, "a X K=V...": {2, many}, "a X Y [X Y ...]": {2, many},
	} {
		if least, most := (&command{use: use}).argCount(); [2]int{least, most} != want {
			t.Errorf("%s: got %d to %d, want %v", use, least, most, want)
		}
	}
}
