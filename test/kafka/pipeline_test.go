package kafka

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/leveretmq/leveret/test/harness"
)

// TestPipelineExample runs examples/pipeline in a network namespace of its own, because it uses fixed ports.
func TestPipelineExample(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(limited(t), "../loopback-only.sh", "../../examples/pipeline/run.sh")
	cmd.Env = []string{harness.CoverageEnv(), "HOME=" + t.TempDir(), "PATH=" + strings.Join([]string{
		filepath.Dir(harness.Command(t).Path), filepath.Dir(condaProgram(t, "python")), os.Getenv("PATH")}, ":")}
	// On a timeout, kill the whole process group, which includes the servers.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	t.Logf("output:\n%s", out)
	must(t, "run.sh", err)
	for _, want := range []string{
		"09:00 had 120 orders\n09:01 had 120 orders\n09:02 had 60 orders\n",
		"ann,50,5000\nbob,50,10000\neve,50,15000\njoe,50,20000\nkim,50,25000\nsue,50,30000\n",
	} {
		if !strings.Contains(string(out), want) {
			t.Errorf("the output lacks:\n%s", want)
		}
	}
}
