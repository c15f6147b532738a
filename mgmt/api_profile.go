package mgmt

import (
	"bytes"
	"net/http"
	"runtime/pprof"
	"time"

	"github.com/leveretmq/leveret/mgmt/api"
)

// profile records a CPU profile and sends it in the format that "go tool pprof" and the compiler
// read.
func (c *request) profile(in *api.ProfileQuery) error {
	var buf bytes.Buffer
	if err := pprof.StartCPUProfile(&buf); err != nil {
		return badRequest("a CPU profile is already being recorded; retry when it has finished")
	}
	end := time.NewTimer(time.Duration(in.Seconds) * time.Second)
	defer end.Stop()
	select {
	case <-end.C:
	case <-c.r.Context().Done():
	}
	pprof.StopCPUProfile()
	c.w.Header().Set("Content-Type", "application/octet-stream")
	c.w.Header().Set("Cache-Control", "no-store")
	c.w.WriteHeader(http.StatusOK)
	_, err := c.w.Write(buf.Bytes())
	return err
}
