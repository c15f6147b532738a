package s3

import (
	"bufio"
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leveretmq/leveret/archive"
)

// These tests use HTTP servers that imitate single responses. test/archive uses a real store.

const testID, testSecret, testToken = "AKIDNOTREAL", "not-a-real/secret", "not.a.real.token"

func staticOptions(endpoint string) Options {
	return Options{Endpoint: endpoint, Bucket: "events", Prefix: "/a/b/", AccessKeyID: testID, SecretAccessKey: testSecret}
}

func serve(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server
}

// accept responds as a store does to a successful upload.
func accept(w http.ResponseWriter, _ *http.Request) { w.Header().Set("ETag", `"1"`) }

// open returns a store that can connect to the given servers only. Names below .test lead to the first.
func open(t *testing.T, o Options, servers ...*httptest.Server) *Store {
	t.Helper()
	s, err := newStore(o, func(ctx context.Context, network, address string) (net.Conn, error) {
		for _, server := range servers {
			if own := server.Listener.Addr().String(); address == own || strings.HasSuffix(address, ".test:80") {
				return (&net.Dialer{}).DialContext(ctx, network, own)
			}
		}
		t.Errorf("the store tried to connect to %s", address)
		return nil, errors.New("not a server of this test")
	})
	if err != nil {
		t.Fatal(err)
	}
	s.transport.Proxy = nil
	t.Cleanup(s.Close)
	return s
}

func put(t *testing.T, s *Store) error {
	return s.Put(t.Context(), "k=%2F", []byte("data"), md5.Sum([]byte("data")))
}

func wantFailure(t *testing.T, err error, cause archive.Cause, text string) {
	t.Helper()
	if err == nil || archive.CauseOf(err) != cause || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %#v (%[1]v), want the cause %s and the text %q", err, cause, text)
	}
	wantNoSecret(t, err)
}

func wantNoSecret(t *testing.T, err error) {
	t.Helper()
	for _, secret := range []string{testID, testSecret, testToken} {
		if strings.Contains(err.Error(), secret) {
			t.Errorf("the error contains %s: %v", secret, err)
		}
	}
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestUploadIsSignedWithItsChecksum(t *testing.T) {
	for addressing, want := range map[string]string{
		"":             "store.test/events/a/b/k=%2F",
		"path":         "store.test/events/a/b/k=%2F",
		"virtual_host": "events.store.test/a/b/k=%2F",
	} {
		server := serve(t, func(w http.ResponseWriter, r *http.Request) {
			accept(w, r)
			body, _ := io.ReadAll(r.Body)
			sum, auth := md5.Sum([]byte("data")), r.Header.Get("Authorization")
			if r.Method != http.MethodPut || r.Host+r.URL.Path != want || string(body) != "data" ||
				r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) ||
				!strings.Contains(auth, "content-md5") || !strings.Contains(auth, "/eu-west-1/s3/") {
				t.Errorf("addressing %q: %s %s%s with %q and %v", addressing, r.Method, r.Host, r.URL.Path, body, r.Header)
			}
		})
		o := staticOptions("http://store.test")
		o.Addressing, o.Region = addressing, "eu-west-1"
		if err := put(t, open(t, o, server)); err != nil {
			t.Error(err)
		}
	}
}

func TestUploadSelectsEncryptionAndStorageClass(t *testing.T) {
	for _, want := range [][3]string{{}, {"AES256", "", "STANDARD_IA"}, {"aws:kms"}, {"aws:kms", "alias/events"}} {
		server := serve(t, func(w http.ResponseWriter, r *http.Request) {
			accept(w, r)
			const sse = "X-Amz-Server-Side-Encryption"
			h := r.Header
			if got := [3]string{h.Get(sse), h.Get(sse + "-Aws-Kms-Key-Id"), h.Get("X-Amz-Storage-Class")}; got != want {
				t.Errorf("got the headers %q, want %q", got, want)
			}
		})
		o := staticOptions(server.URL)
		o.ServerSideEncryption, o.KMSKeyID, o.StorageClass = want[0], want[1], want[2]
		if err := put(t, open(t, o, server)); err != nil {
			t.Error(err)
		}
	}
}

// The messages of a successful upload leave the local disk.
func TestUploadToAWebServerFails(t *testing.T) {
	server := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>Welcome</html>") })
	wantFailure(t, put(t, open(t, staticOptions(server.URL), server)), archive.Other, "has no ETag")
}

func TestErrorsNameTheCauseWithoutCredentials(t *testing.T) {
	for _, c := range []struct {
		status int
		code   string // empty for a response that is not XML
		cause  archive.Cause
		text   string
	}{
		{403, "SignatureDoesNotMatch", archive.Denied, "refused the credentials (HTTP 403 SignatureDoesNotMatch)"},
		{400, "ExpiredToken", archive.Denied, "refused the credentials"},
		{403, "AccessDenied", archive.Denied, "denied access to s3://events/a/b/k"},
		{403, "RequestTimeTooSkewed", archive.Denied, "clocks"},
		{404, "NoSuchBucket", archive.NoBucket, "the bucket events does not exist"},
		{301, "PermanentRedirect", archive.NoBucket, "in the region eu-north-1, not in us-east-1"},
		{503, "SlowDown", archive.Throttled, "throttling"},
		{429, "", archive.Throttled, "throttling"},
		{502, "", archive.Unreachable, "is unavailable (HTTP 502)"},
		{400, "BadDigest", archive.Other, "arrived corrupt"},
		{403, "InvalidObjectState", archive.ColdStorage, "storage class"},
		{400, "KMS.DisabledException", archive.Other, "KMS key (HTTP 400 KMS.DisabledException)"},
		{503, "KMS.ThrottlingException", archive.Throttled, "throttling"},
		{418, "", archive.Other, "(HTTP 418)"},
	} {
		t.Run(fmt.Sprint(c.status, c.code), func(t *testing.T) {
			server := serve(t, func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("X-Amz-Bucket-Region", "eu-north-1")
				w.WriteHeader(c.status)
				if c.code == "" {
					fmt.Fprint(w, r.Header)
				} else {
					fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%v</Message></Error>", c.code, r.Header)
				}
			})
			o := staticOptions(server.URL)
			o.SessionToken = testToken
			s := open(t, o, server)
			wantFailure(t, put(t, s), c.cause, c.text)
			wantFailure(t, s.Get(t.Context(), "k", 0, make([]byte, 1)), c.cause, c.text)
			wantFailure(t, s.List(t.Context(), "k", func(string) error { return nil }), c.cause, c.text)
			wantFailure(t, s.Delete(t.Context(), "k"), c.cause, c.text)
		})
	}
}

func TestDownloadIsWholeOrFails(t *testing.T) {
	const object = "0123456789"
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch filepath.Base(r.URL.Path) {
		case "missing":
			w.WriteHeader(http.StatusNotFound)
			return
		case "no-ranges":
			r.Header.Del("Range")
		case "broken":
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			w.Header().Set("Content-Length", "4")
			fmt.Fprint(w, "01")
			return
		}
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(object))
	})
	s, got := open(t, staticOptions(server.URL), server), make([]byte, 4)
	if err := s.Get(t.Context(), "k", 6, got); err != nil || string(got) != "6789" {
		t.Errorf("got %q, %v", got, err)
	}
	wantFailure(t, s.Get(t.Context(), "k", 7, got), archive.Corrupt, "truncated: it has 3 of the 4 bytes")
	wantFailure(t, s.Get(t.Context(), "k", 10, got), archive.Corrupt, "truncated")
	wantFailure(t, s.Get(t.Context(), "broken", 0, got), archive.Unreachable, "truncated")
	wantFailure(t, s.Get(t.Context(), "no-ranges", 2, got), archive.Other, "ignored the byte range")
	wantFailure(t, s.Get(t.Context(), "missing", 0, got), archive.NotFound, "s3://events/a/b/missing does not exist")
	if err := s.Delete(t.Context(), "missing"); err != nil {
		t.Errorf("deleting a missing object: %v", err)
	}
}

func TestListFollowsPagesAndStaysInItsPrefix(t *testing.T) {
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		keys, more := []string{"a/b/s/1", "a/b/s/", "a/other"}, "<IsTruncated>true</IsTruncated><NextContinuationToken>2</NextContinuationToken>"
		if r.URL.Query().Get("continuation-token") == "2" {
			keys, more = []string{"a/b/s/2"}, ""
		}
		fmt.Fprintf(w, "<ListBucketResult>%s<Contents><Key>%s</Key></Contents></ListBucketResult>", more,
			strings.Join(keys, "</Key></Contents><Contents><Key>"))
	})
	s := open(t, staticOptions(server.URL), server)
	var keys []string
	err := s.List(t.Context(), "s/", func(key string) error { keys = append(keys, key); return nil })
	if err != nil || !slices.Equal(keys, []string{"s/1", "s/2"}) {
		t.Errorf("got %q, %v", keys, err)
	}
	if err := s.List(t.Context(), "s/", func(string) error { return io.ErrShortWrite }); err != io.ErrShortWrite {
		t.Errorf("got %v, want the error of visit", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := s.List(ctx, "s/", func(string) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("an incomplete listing returned %v", err)
	}
}

// A versioned bucket returns empty pages for the objects that retention has deleted.
func TestEmptyPagesAreProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pages := 0
		s := openInMemory(t, staticOptions("http://store.test"), func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(DefaultTimeout / 2)
			page := "<Contents><Key>a/b/k</Key></Contents>"
			if pages++; pages < 5 {
				page = fmt.Sprintf("<IsTruncated>true</IsTruncated><NextContinuationToken>%d</NextContinuationToken>", pages)
			}
			fmt.Fprintf(w, "<ListBucketResult>%s</ListBucketResult>", page)
		})
		keys := 0
		if err := s.List(t.Context(), "", func(string) error { keys++; return nil }); err != nil || keys != 1 {
			t.Errorf("got %d keys and %v", keys, err)
		}
	})
}

// openInMemory returns a store whose requests go to handler without a network, for use in a synctest bubble.
func openInMemory(t *testing.T, o Options, handler http.HandlerFunc) *Store {
	var serving sync.WaitGroup
	s, err := newStore(o, func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		serving.Go(func() {
			defer far.Close()
			if r, err := http.ReadRequest(bufio.NewReader(far)); err == nil {
				w := httptest.NewRecorder()
				handler(w, r)
				_ = w.Result().Write(far) // the client reports an incomplete response
			}
		})
		return near, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	s.transport.Proxy = nil
	t.Cleanup(serving.Wait)
	return s
}

// A node waits for its requests when it shuts down.
func TestRequestsEndWhileCredentialsAreRequested(t *testing.T) {
	clearEnvironment(t)
	asked, release := make(chan struct{}, 1), make(chan struct{})
	service := serve(t, func(http.ResponseWriter, *http.Request) {
		select {
		case asked <- struct{}{}:
		default:
		}
		<-release
	})
	defer close(release)
	s := open(t, Options{Endpoint: service.URL, Bucket: "events", Auth: AuthWebIdentity, AuthEndpoint: service.URL,
		WebIdentityTokenFile: writeFile(t, testToken), Timeout: time.Hour}, service)
	ctx, cancel := context.WithCancel(t.Context())
	results := make(chan error, 2)
	go func() { results <- s.Delete(ctx, "first") }()
	<-asked
	go func() { results <- s.Delete(ctx, "second") }()
	time.AfterFunc(50*time.Millisecond, cancel) // if that is too early for the second request, the test passes
	for range 2 {
		select {
		case err := <-results:
			if !errors.Is(err, context.Canceled) {
				t.Errorf("got %v", err)
			}
		case <-time.After(20 * time.Second):
			t.Fatal("a cancelled request still waits for credentials")
		}
	}
}

func TestStalledRequestsEnd(t *testing.T) {
	release := make(chan struct{})
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			fmt.Fprint(w, "01")
			w.(http.Flusher).Flush()
		}
		<-release
	})
	defer close(release)
	o := staticOptions(server.URL)
	o.Timeout = 50 * time.Millisecond
	s, large := open(t, o, server), bytes.Repeat([]byte{1}, 16<<20)
	wantFailure(t, s.Put(t.Context(), "k", large, [md5.Size]byte{}), archive.Unreachable, "no progress for 50ms")
	clear(large) // the race detector reports a transport that still reads it
	wantFailure(t, s.Get(t.Context(), "k", 0, make([]byte, 4)), archive.Unreachable, "no progress")
	wantFailure(t, s.List(t.Context(), "k", nil), archive.Unreachable, "no progress")
	wantFailure(t, s.Delete(t.Context(), "k"), archive.Unreachable, "no progress")
}

func TestConnectionProblems(t *testing.T) {
	secure := httptest.NewUnstartedServer(http.HandlerFunc(accept))
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	o := staticOptions(secure.URL)
	wantFailure(t, put(t, open(t, o, secure)), archive.Unreachable, "cacertfile")
	o.CAFile = writeFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
	if err := put(t, open(t, o, secure)); err != nil {
		t.Errorf("with the CA file: %v", err)
	}

	echo := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if conn, _, err := w.(http.Hijacker).Hijack(); err == nil {
			fmt.Fprintf(conn, "%s\r\n\r\n", testID)
			conn.Close()
		}
	})
	wantFailure(t, put(t, open(t, staticOptions(echo.URL), echo)), archive.Unreachable, "cannot reach")
	o = staticOptions(strings.Replace(echo.URL, "http:", "https:", 1))
	wantFailure(t, put(t, open(t, o, echo)), archive.Unreachable, "does not use TLS")
}
