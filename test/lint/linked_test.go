package lint

import (
	"os/exec"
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
