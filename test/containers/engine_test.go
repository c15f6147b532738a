// Package containers runs the release image under Podman, also through Compose and Testcontainers. Run it as root
// with "make containers".
package containers

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// image is the name under which the release archive loads. TestMain sets it.
var image string

func TestMain(m *testing.M) {
	if os.Getenv("PODMAN_SCRATCH") == "" { // the tests must not touch the machine's own engine
		fmt.Println(`this suite needs its private Podman; run "make containers"`)
		os.Exit(1)
	}
	// Podman 4.3 cannot load a gzipped archive. Its Docker API expects short names in Docker's default registry.
	out, err := try(`gzip -dcf "$LEVERET_IMAGE_TAR" | podman load -q >/dev/null
		name=leveret:$(podman images --format '{{.Tag}}')
		podman tag $name docker.io/library/$name
		echo $name`)
	if err != nil {
		fmt.Println("cannot load the image:", err, out)
		os.Exit(1)
	}
	image = out
	os.Exit(m.Run())
}

// try runs a script with the given positional parameters, and returns its output.
func try(script string, arguments ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", append([]string{"-eo", "pipefail", "-c", script, "bash"}, arguments...)...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// sh is like try for a script that must succeed.
func sh(t *testing.T, script string, arguments ...string) string {
	t.Helper()
	out, err := try(script, arguments...)
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", script, arguments, err, out)
	}
	return out
}

// await repeats a script until it succeeds.
func await(t *testing.T, script string) {
	t.Helper()
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		out, err := try(script)
		if err == nil {
			return
		}
		if time.Since(start) > patience {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
}

// removeAfter removes all containers and volumes when the test ends, and prints their logs if it has failed.
func removeAfter(t *testing.T) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(try("for c in $(podman ps -aq); do podman logs --names --tail 20 $c; done"))
		}
		sh(t, "podman rm -af -t 0; podman volume rm -af")
	})
}

// start replaces the container "broker", and waits until it has started.
func start(t *testing.T, arguments string) {
	t.Helper()
	sh(t, "podman rm -fi -t 0 broker; podman run -d --pull never --name broker "+arguments)
	await(t, "podman logs broker | grep 'Server startup complete'")
}

// inside runs a script in the container "broker". Its output must contain want.
func inside(t *testing.T, script, want string) {
	t.Helper()
	if out := sh(t, `podman exec broker sh -ec "$1"`, script); !strings.Contains(out, want) {
		t.Errorf("%s printed %q, want %q", script, out, want)
	}
}

// directory returns a new directory with the given files.
func directory(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		check(t, os.WriteFile(dir+"/"+name, []byte(text), 0o644))
	}
	return dir
}
