package ctl

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestConnectionErrorOmitsPlaceholderURL(t *testing.T) {
	r := &run{cmd: &cobra.Command{}, location: NodeLocation{Socket: filepath.Join(testkit.SocketDir(t), "none")}}
	r.cmd.SetContext(t.Context())
	if err := r.connect(); err != nil {
		t.Fatal(err)
	}
	if _, err := r.call(http.MethodGet, "overview", nil); err == nil || !strings.HasPrefix(err.Error(), "dial unix") {
		t.Errorf("got %v, want only the cause", err)
	}
}
