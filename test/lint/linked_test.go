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
	binary := filepath.Join(t.TempDir(), "leveret")
	if out, err := exec.Command("go", "build", "-C", "../..", "-o", binary, "./cmd/leveret").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	symbols, err := exec.Command("go", "tool", "nm", binary).Output()
	if err != nil || !strings.Contains(string(symbols), " main.main\n") {
		t.Fatalf("cannot list the symbols: %v", err)
	}
	if strings.Contains(string(symbols), " reflect.Value.TrySend\n") { // which nothing calls
		t.Error("the binary keeps 9 MB of unused methods; -ldflags=-dumpdep marks the cause with <ReflectMethod>")
	}
}
