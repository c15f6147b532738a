// Package s3 stores the archive and the export of streams in an S3-compatible object store. A program
// that embeds a node passes each Store to package server:
//
//	store, err := s3.New(s3.Options{Endpoint: "https://s3.example.com", Bucket: "events", Auth: s3.AuthEnvironment})
//	if err != nil {
//		return err
//	}
//	defer store.Close()
//	stores := map[string]archive.ObjectStore{"cold": store}
//	node, err := server.Start(ctx, server.Options{DataDir: "data", Archive: stores})
//
// Package server does not import this package, so programs without an archive do not link an S3 client.
// This package is part of Leveret's Go API.
package s3

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/hostnet"
)

// Store is a bucket, or a directory in one. It implements archive.ObjectStore. It repeats no request,
// and its errors contain no credentials.
type Store struct {
	client    *minio.Core
	transport *http.Transport
	host      string
	bucket    string
	prefix    string // empty, or with a final slash
	region    string
	timeout   time.Duration
	put       *minio.PutObjectOptions

	keys     *credentials.Credentials
	issued   *issued       // the provider of keys, or nil if they are not temporary
	renewing chan struct{} // a semaphore that is held while keys are renewed
}

const (
	maxIdleConnections = 16
	idleTimeout        = 15 * time.Second // below the 20 seconds after which Amazon S3 closes a connection
	bufferBytes        = 64 << 10
)

// New validates o and reads the files that it names. It does not contact the store, so a node can start
// during an outage.
func New(o Options) (*Store, error) {
	return newStore(o, hostnet.Dial)
}

func newStore(o Options, dial func(ctx context.Context, network, address string) (net.Conn, error)) (*Store, error) {
	endpoint, err := o.endpoint()
	if err != nil {
		return nil, err
	}
	s := &Store{host: endpoint.Host, bucket: o.Bucket, timeout: cmp.Or(o.Timeout, DefaultTimeout)}
	if s.timeout < 0 {
		return nil, errors.New("timeout must be positive")
	}
	if s.prefix, err = o.location(); err != nil {
		return nil, err
	}
	if s.region, err = o.region(endpoint); err != nil {
		return nil, err
	}
	put, err := o.putOptions()
	if err != nil {
		return nil, err
	}
	s.put = &put
	lookup, err := o.lookup()
	if err != nil {
		return nil, err
	}
	s.transport = &http.Transport{Proxy: http.ProxyFromEnvironment, DialContext: dial, TLSHandshakeTimeout: s.timeout,
		MaxIdleConnsPerHost: maxIdleConnections, IdleConnTimeout: idleTimeout, DisableCompression: true,
		WriteBufferSize: bufferBytes, MaxResponseHeaderBytes: bufferBytes}
	if s.transport.TLSClientConfig, err = o.tlsConfig(endpoint); err != nil {
		return nil, err
	}
	provider, err := o.provider(endpoint, s.region, &http.Client{Transport: s.transport, Timeout: s.timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }})
	if err != nil {
		return nil, err
	}
	s.issued, _ = provider.(*issued)
	s.keys, s.renewing = credentials.New(provider), make(chan struct{}, 1)
	s.client, err = minio.NewCore(endpoint.Host, &minio.Options{Creds: s.keys, Region: s.region,
		Secure: endpoint.Scheme == "https", Transport: s.transport, BucketLookup: lookup, MaxRetries: 1})
	if err != nil {
		return nil, errors.New("endpoint must have a valid host name or IP address")
	}
	s.keepAmazonHost(endpoint)
	return s, nil
}

// keepAmazonHost stops the client from replacing an Amazon endpoint by an entry in its table of regions.
// The client would send the requests for a region that is newer than that table to us-east-1.
func (s *Store) keepAmazonHost(endpoint *url.URL) {
	s.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	// This option only sets the host name, but the client refuses it for a bucket whose name has a dot.
	if s3utils.GetRegionFromURL(*endpoint) != "" && !strings.Contains(s.bucket, ".") {
		s.client.SetS3TransferAccelerate(endpoint.Host)
	}
}

// Close closes the idle connections, which otherwise stay open for 15 seconds.
func (s *Store) Close() { s.transport.CloseIdleConnections() }

// watchdog ends a request that makes no progress.
type watchdog struct {
	timer   *time.Timer
	timeout time.Duration
}

// request calls f with valid credentials and a watchdog, for which each response is progress. If the store calls
// temporary credentials expired, request renews them and calls f once more.
func (s *Store) request(ctx context.Context, key string, f func(context.Context, *watchdog) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := &watchdog{time.AfterFunc(s.timeout, func() { cancel(errStalled) }), s.timeout}
	defer w.timer.Stop()
	for repeated := false; ; repeated = true {
		if err := s.renewKeys(ctx); err != nil {
			return s.explain(ctx, key, err)
		}
		w.progress()
		err := f(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: w.progress}), w)
		if err == nil || repeated || !archive.IsTransient(err) {
			return err
		}
		w.progress()
	}
}

// renewKeys gets new credentials if the current ones have expired. The client would do that too, but its other
// requests would then wait for a mutex, whatever their contexts.
func (s *Store) renewKeys(ctx context.Context) error {
	select {
	case s.renewing <- struct{}{}:
		defer func() { <-s.renewing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err := s.keys.GetWithContext(&credentials.CredContext{Context: ctx})
	if err != nil && ctx.Err() != nil && context.Cause(ctx) != errStalled {
		return ctx.Err()
	}
	return err
}

func (w *watchdog) progress() { w.timer.Reset(w.timeout) }

// upload is the body of a request. After an early response the HTTP transport can still be reading it,
// so release takes the caller's data away from it.
type upload struct {
	watchdog *watchdog
	mu       sync.Mutex // guards rest
	rest     []byte
}

// Read implements io.Reader.
func (u *upload) Read(p []byte) (int, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.rest) == 0 {
		return 0, io.EOF
	}
	n := copy(p, u.rest)
	u.rest = u.rest[n:]
	u.watchdog.progress()
	return n, nil
}

func (u *upload) release() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.rest = nil
}

// Put implements archive.ObjectStore with a single request, so no incomplete upload remains in the bucket.
func (s *Store) Put(ctx context.Context, key string, data []byte, sum [md5.Size]byte) error {
	return s.request(ctx, key, func(ctx context.Context, w *watchdog) error {
		body := &upload{watchdog: w, rest: data}
		defer body.release()
		info, err := s.client.PutObject(ctx, s.bucket, s.prefix+key, body, int64(len(data)),
			base64.StdEncoding.EncodeToString(sum[:]), "", *s.put)
		if err == nil && info.ETag == "" { // a web server or a proxy may accept any request, and store nothing
			return failure(archive.Other, "the response of %s to an upload has no ETag; check that the endpoint is "+
				"that of an S3 store", s.host)
		}
		return s.explain(ctx, key, err)
	})
}

// Get implements archive.ObjectStore.
func (s *Store) Get(ctx context.Context, key string, offset int64, dst []byte) error {
	if len(dst) == 0 {
		return nil
	}
	return s.request(ctx, key, func(ctx context.Context, w *watchdog) error { return s.get(ctx, w, key, offset, dst) })
}

func (s *Store) get(ctx context.Context, w *watchdog, key string, offset int64, dst []byte) error {
	var options minio.GetObjectOptions
	options.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+int64(len(dst))-1))
	body, info, header, err := s.client.GetObject(ctx, s.bucket, s.prefix+key, options)
	if err != nil {
		return s.explain(ctx, key, err)
	}
	defer body.Close()
	if info.Size >= 0 && info.Size < int64(len(dst)) {
		return failure(archive.Corrupt, "the object %s is truncated: it has %d of the %d bytes from position %d on",
			s.describe(key), info.Size, len(dst), offset)
	}
	if offset > 0 && !strings.HasPrefix(header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset)) {
		return failure(archive.Other, "%s ignored the byte range in the request for %s", s.host, s.describe(key))
	}
	for filled := 0; filled < len(dst); w.progress() {
		n, err := body.Read(dst[filled:])
		switch filled += n; {
		case err == nil || filled == len(dst):
		case ctx.Err() != nil:
			return s.explain(ctx, key, err)
		default:
			return failure(archive.Unreachable, "the download of %s was truncated: the connection to %s ended "+
				"after %d of %d bytes", s.describe(key), s.host, filled, len(dst))
		}
	}
	return nil
}

// List implements archive.ObjectStore.
func (s *Store) List(ctx context.Context, prefix string, visit func(key string) error) error {
	return s.ListSizes(ctx, prefix, func(key string, _ int64) error { return visit(key) })
}

// ListSizes implements archive.SizeLister.
func (s *Store) ListSizes(ctx context.Context, prefix string, visit func(key string, size int64) error) error {
	var last string
	return s.request(ctx, prefix, func(ctx context.Context, w *watchdog) error {
		return s.list(ctx, w, prefix, &last, visit)
	})
}

// list continues after the object *last and updates it, so that a repeated request visits no key twice.
func (s *Store) list(ctx context.Context, w *watchdog, prefix string, last *string,
	visit func(key string, size int64) error) error {
	options := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, StartAfter: *last}
	for object := range s.client.ListObjectsIter(ctx, s.bucket, options) {
		if object.Err != nil {
			return s.explain(ctx, prefix, object.Err)
		}
		// The caller deletes what it lists, so a key outside the prefix must not reach it. A key with a final
		// slash stands for a directory.
		if !strings.HasPrefix(object.Key, options.Prefix) || strings.HasSuffix(object.Key, "/") {
			continue
		}
		w.timer.Stop() // the time that visit takes is not the store's
		if err := visit(object.Key[len(s.prefix):], object.Size); err != nil {
			return err
		}
		*last = object.Key
		w.progress()
	}
	return s.explain(ctx, prefix, ctx.Err()) // the iterator can end without an error when ctx ends
}

// Delete implements archive.ObjectStore.
func (s *Store) Delete(ctx context.Context, key string) error {
	err := s.request(ctx, key, func(ctx context.Context, _ *watchdog) error {
		return s.explain(ctx, key, s.client.RemoveObject(ctx, s.bucket, s.prefix+key, minio.RemoveObjectOptions{}))
	})
	if err != nil && archive.CauseOf(err) == archive.NotFound {
		return nil
	}
	return err
}
