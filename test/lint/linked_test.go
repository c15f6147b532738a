package lint

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Programs that embed a node must not pay for an S3 client unless they import archive/s3.
func TestServerDoesNotLinkS3Client(t *testing.T) {
	for pkg, want := range map[string]bool{"./server": false, "./server/servertest": false, "./archive/s3": true} {
		out, err := exec.Command("go", "list", "-C", "../..", "-deps", pkg).Output()
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(out), "github.com/minio/"); got != want {
			t.Errorf("%s links minio-go: %v, want %v", pkg, got, want)
		}
	}
}

// One call of a method by a computed name, as in Template.Execute, makes the linker keep every exported method.
func TestLinkerDropsUnusedMethods(t *testing.T) {
	out, err := exec.Command("go", "build", "-C", "../..", "-ldflags=-w -dumpdep",
		"-o", filepath.Join(t.TempDir(), "leveret"), "./cmd/leveret").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "main.main -> ") {
		t.Fatalf("%v: %.1000s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "<ReflectMethod>") {
			t.Fatalf("the binary grows by about 9 MB because of %s", line)
		}
	}
}
