package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// TestQuickStarts uses the layout of the archive without building a release. TestInstallPage uses the real archive.
func TestQuickStarts(t *testing.T) {
	dir := t.TempDir()
	runCommand(t, "cp", harness.Command(t).Path, dir+"/leveret")
	runCommand(t, "cp", "-r", "../../docs", "../../deploy/package/leveret.conf", dir)
	followQuickStarts(t, dir)
}

// A step is a shell block of a page, with the lines that its output must contain.
type step struct{ page, commands, want string }

// followQuickStarts runs the quick starts of an unpacked archive's manual as typed, in the order of the index, against
// the node that the first one starts. It must be healthy after each page, and the same after a restart without flags.
func followQuickStarts(t *testing.T, archive string) {
	var steps []step
	var pages []string
	for _, link := range regexp.MustCompile(`\]\(((?:start|guides|operate)/[^)#]+)\)`).FindAllStringSubmatch(readFile(t, archive+"/docs/README.md"), -1) {
		page := link[1]
		if found := quickStart(t, page, readFile(t, archive+"/docs/"+page)); found != nil && !slices.Contains(pages, page) {
			pages = append(pages, page)
			steps = append(append(steps, found...), step{page, "leveret doctor", "healthy"})
		}
	}
	for _, name := range strings.Fields("amqp-1.0 kafka mqtt stomp streams websocket shovels federation fault-injection") {
		if !slices.Contains(pages, "guides/"+name+".md") {
			t.Errorf("guides/%s.md has no quick start", name)
		}
	}
	steps = append(steps, step{"the restart", `
		state() { leveret diagnostics listeners; leveret ctl list_parameters; leveret ctl list_policies; }
		state | sort >before
		leveret ctl stop
		leveret server --detached
		state | sort | diff before -
		for port in 1883 5552 9092 61613; do grep -w $port before; done
		mosquitto_pub -t tour/again -q 1 -m again
		leveret admin get queue=tour-tasks ackmode=ack_requeue_false
		kcat -C -b localhost -t tour-events -e
		leveret doctor`, "again\nfrom Kafka\nhealthy"})

	// One shell runs all steps, as in a terminal. Its PID namespace ends the node.
	outputs := t.TempDir()
	script := "ip link set lo up\n"
	for i, s := range steps {
		script += fmt.Sprintf("exec >%s/%d 2>&1\n%s\n", outputs, i, s.commands)
	}
	cmd := exec.Command("timeout", "--signal=KILL", "300", "unshare", "--net", "--pid", "--fork", "--mount-proc", "--kill-child", "bash", "-ec", script)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"PATH=" + archive + ":/usr/bin:/usr/sbin:/bin:/sbin", "HOME=" + cmd.Dir, harness.CoverageEnv()}
	out, err := cmd.CombinedOutput()
	var last step
	for i, s := range steps {
		printed, err := os.ReadFile(filepath.Join(outputs, fmt.Sprint(i)))
		if err != nil {
			break
		}
		last, out = s, printed
		for line := range strings.Lines(s.want) {
			if !strings.Contains(collapseSpace(string(out)), collapseSpace(line)) {
				t.Errorf("%s:\n%s\ndoes not print %q, but:\n%s", s.page, s.commands, line, out)
			}
		}
	}
	if err != nil || last != steps[len(steps)-1] {
		t.Errorf("%s:\n%s\nended the shell: %v\n%s", last.page, last.commands, err, out)
	}
}

// quickStart returns the sh blocks in a page's section "Quick start". A text block belongs to the sh block before it.
func quickStart(t *testing.T, page, text string) (steps []step) {
	_, section, _ := strings.Cut(text, "\n## Quick start\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile("(?ms)^( *)```(\\w*)(\n.*?)^ *```").FindAllStringSubmatch(section, -1) {
		switch block := strings.ReplaceAll(m[3], "\n"+m[1], "\n"); {
		case m[2] == "sh":
			steps = append(steps, step{page: page, commands: block})
		case m[2] == "text" && steps != nil:
			steps[len(steps)-1].want = block
		default:
			t.Errorf("%s: the quick start has a block of the type %q, which cannot be typed into a shell", page, m[2])
		}
	}
	return steps
}

func collapseSpace(s string) string { return strings.Join(strings.Fields(s), " ") }
