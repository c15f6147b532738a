package mgmt

import (
	"bytes"
	"net/http"
	"strconv"
	"strings"

	"github.com/klauspost/compress/gzip"
)

// gzipStream produces one gzip member in chunks. It compresses without state between the chunks, because a compressor
// takes almost a megabyte. The zero value is ready for use.
type gzipStream struct {
	z   *gzip.Writer
	out bytes.Buffer
}

// compress returns the compressed form of the next chunk. If last is true, it also ends the stream.
func (g *gzipStream) compress(b []byte, last bool) []byte {
	if g.z == nil {
		g.z, _ = gzip.NewWriterLevel(&g.out, gzip.StatelessCompression) // cannot fail: the level is valid
	}
	_, _ = g.z.Write(b) // cannot fail: it writes to memory
	if last {
		_ = g.z.Close()
	}
	b, g.out = g.out.Bytes(), bytes.Buffer{}
	return b
}

// acceptsGzip reports whether the client accepts gzip (RFC 9110, section 12.5.3). A coding with
// weight 0 is refused, and "*" matches any coding that is not listed.
func acceptsGzip(r *http.Request) bool {
	named, any := -1.0, -1.0 // weights; negative means not listed
	for _, coding := range strings.Split(strings.Join(r.Header.Values("Accept-Encoding"), ","), ",") {
		name, parameter, _ := strings.Cut(coding, ";")
		weight := 1.0
		if q, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(parameter)), "q="); ok {
			weight, _ = strconv.ParseFloat(q, 64) // an invalid number counts as 0
		}
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "gzip", "x-gzip":
			named = weight
		case "*":
			any = weight
		}
	}
	return named > 0 || named < 0 && any > 0
}
