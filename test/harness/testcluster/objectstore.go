package testcluster

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

const bucket = "events"

// ObjectStore is an S3 server with one bucket, on the clients' machine. It checks no credentials, and
// lists all keys in one page. test/archive uses a real store.
type ObjectStore struct {
	*archivetest.Store
	address net.Addr
}

// StartObjectStore starts an empty store, which runs until the test ends.
func StartObjectStore(t testing.TB) *ObjectStore {
	t.Helper()
	l := Listen(t)
	s := &ObjectStore{archivetest.New(), l.Addr()}
	routes := http.NewServeMux()
	routes.Handle("GET /"+bucket+"/{$}", s3Handler(s.list))
	routes.Handle("GET /"+bucket+"/{key...}", s3Handler(s.get))
	routes.Handle("PUT /"+bucket+"/{key...}", s3Handler(s.put))
	routes.Handle("DELETE /"+bucket+"/{key...}", s3Handler(s.delete))
	web := &http.Server{Handler: routes}
	var serving sync.WaitGroup
	serving.Go(func() { _ = web.Serve(l) }) // it always returns an error
	t.Cleanup(func() { _ = web.Close(); serving.Wait() })
	return s
}

// Listen opens a free port on the clients' machine, for a service that a test provides. The caller closes it.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := hostnet.Of(testkit.WithNetwork(t.Context())).Listen(t.Context(), "tcp", ClientIP(clientsNumber)+":0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Config returns the configuration that makes a node know the store by name.
func (s *ObjectStore) Config(name string) string {
	return fmt.Sprintf(`archive.%[1]s.endpoint = http://%[2]s
archive.%[1]s.bucket = %[3]s
archive.%[1]s.access_key_id = test
archive.%[1]s.secret_access_key = test
`, name, s.address, bucket)
}

// s3Handler reports the errors of the store as S3 does.
type s3Handler func(http.ResponseWriter, *http.Request) error

func (h s3Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := h(w, r)
	if err == nil {
		return
	}
	status, code := http.StatusBadRequest, "InvalidRequest"
	switch archive.CauseOf(err) {
	case archive.Unreachable:
		status, code = http.StatusServiceUnavailable, "ServiceUnavailable"
	case archive.NotFound:
		status, code = http.StatusNotFound, "NoSuchKey"
	case archive.Corrupt:
		status, code = http.StatusRequestedRangeNotSatisfiable, "InvalidRange"
	}
	http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
}

func (s *ObjectStore) put(w http.ResponseWriter, r *http.Request) error {
	sum, err := base64.StdEncoding.DecodeString(r.Header.Get("Content-MD5"))
	if err != nil || len(sum) != md5.Size {
		return errors.New("invalid Content-MD5")
	}
	data, err := io.ReadAll(r.Body)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", fmt.Sprintf(`"%x"`, sum))
	return s.Put(r.Context(), r.PathValue("key"), data, [md5.Size]byte(sum))
}

func (s *ObjectStore) get(w http.ResponseWriter, r *http.Request) error {
	var first, last int64
	if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err != nil {
		return err
	}
	data := make([]byte, last-first+1)
	if err := s.Get(r.Context(), r.PathValue("key"), first, data); err != nil {
		return err
	}
	w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/*", first, last))
	w.Header().Set("Content-Length", fmt.Sprint(len(data)))
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat)) // the client requires it
	w.WriteHeader(http.StatusPartialContent)
	_, _ = w.Write(data) // the node may have been killed
	return nil
}

func (s *ObjectStore) list(w http.ResponseWriter, r *http.Request) error {
	type object struct {
		Key  string
		Size int
	}
	type ListBucketResult struct{ Contents []object }
	var result ListBucketResult
	objects := s.Objects(r.FormValue("prefix"))
	err := s.List(r.Context(), r.FormValue("prefix"), func(key string) error {
		result.Contents = append(result.Contents, object{key, len(objects[key])})
		return nil
	})
	if err == nil {
		_ = xml.NewEncoder(w).Encode(result) // the node may have been killed
	}
	return err
}

func (s *ObjectStore) delete(w http.ResponseWriter, r *http.Request) error {
	err := s.Delete(r.Context(), r.PathValue("key"))
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// storesOn makes the configured stores connect through the network of a virtual process.
func storesOn(network hostnet.Network, stores map[string]archive.ObjectStore) map[string]archive.ObjectStore {
	wrapped := maps.Clone(stores)
	for name, store := range stores {
		wrapped[name] = virtualStore{store, network}
	}
	return wrapped
}

// virtualStore implements archive.ObjectStore.
type virtualStore struct {
	store   archive.ObjectStore
	network hostnet.Network
}

func (s virtualStore) Put(ctx context.Context, key string, data []byte, sum [md5.Size]byte) error {
	return s.store.Put(hostnet.With(ctx, s.network), key, data, sum)
}

func (s virtualStore) Get(ctx context.Context, key string, offset int64, dst []byte) error {
	return s.store.Get(hostnet.With(ctx, s.network), key, offset, dst)
}

func (s virtualStore) List(ctx context.Context, prefix string, visit func(key string) error) error {
	return s.store.List(hostnet.With(ctx, s.network), prefix, visit)
}

func (s virtualStore) Delete(ctx context.Context, key string) error {
	return s.store.Delete(hostnet.With(ctx, s.network), key)
}
