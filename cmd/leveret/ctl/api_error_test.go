package ctl

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

func TestConnectionErrorOmitsPlaceholderURL(t *testing.T) {
	api, err := newAPIClient(t.Context(), "", filepath.Join(testkit.SocketDir(t), "none"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := api.call(http.MethodGet, "overview", nil); err == nil || !strings.HasPrefix(err.Error(), "dial unix") {
		t.Errorf("got %v, want only the cause", err)
	}
}
