package mgmt

import (
	"bytes"
	"compress/gzip"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
)

// TestGzipStreamIsOneMember checks that any sequence of chunks forms a single gzip member.
func TestGzipStreamIsOneMember(t *testing.T) {
	random := make([]byte, 100_000)
	for i := range random {
		random[i] = byte(rand.Uint32())
	}
	for _, parts := range [][][]byte{
		{nil}, {[]byte("short")}, {nil, nil, nil},
		{random, nil, bytes.Repeat([]byte("x"), 1<<20), []byte("y"), random[:77]},
	} {
		p := &gzipStream{}
		var file, want bytes.Buffer
		for i, part := range parts {
			file.Write(p.compress(part, i == len(parts)-1))
			want.Write(part)
		}
		z, err := gzip.NewReader(&file)
		if err != nil {
			t.Fatal(err)
		}
		z.Multistream(false) // clients need not support several members
		if got, err := io.ReadAll(z); err != nil || !bytes.Equal(got, want.Bytes()) || file.Len() > 0 {
			t.Errorf("%d bytes in %d chunks decompressed to %d (error %v), with %d trailing bytes", want.Len(),
				len(parts), len(got), err, file.Len())
		}
	}
}

func TestAcceptsGzip(t *testing.T) {
	for accept, want := range map[string]bool{
		"": false, "gzip": true, "gzip, deflate, br": true, "deflate, GZIP;q=0.5": true, "gzip;q=0": false, "gzip; q=0.000, *": false, "x-gzip": true,
		"*": true, "*;q=0": false, "identity": false, "gzipped": false, "br, *;q=0.1": true, "gzip;q=x": false, "gzip;q=1.000": true,
	} {
		r := &http.Request{Header: http.Header{"Accept-Encoding": {accept}}}
		if acceptsGzip(r) != want {
			t.Errorf("%q: %t", accept, !want)
		}
	}
}
