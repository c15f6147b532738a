// Package seaweed runs SeaweedFS as the S3 store of tests and benchmarks. The server listens only on
// loopback and has its telemetry switched off. Proxy adds the faults of a store.
package seaweed

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/leveretmq/leveret/internal/testkit"
)

// The bucket that every server has, and the credentials for nodes. They allow no administration, because
// SeaweedFS would create a missing bucket for an administrator.
const (
	Bucket    = "leveret"
	AccessKey = "AKIDLEVERETTESTS7Q2M"
	SecretKey = "only-for-tests-5f1c9be07a3d42e8"
)

const adminKey = "admin" // the access key of Server.Client

const startTimeout = 2 * time.Minute // exceeded only by a stuck process

// portFlags are the flags of all listeners. The first is that of the S3 API.
var portFlags = []string{"s3.port", "s3.port.grpc", "master.port", "master.port.grpc", "volume.port",
	"volume.port.grpc", "filer.port", "filer.port.grpc"}

// Ports is the number of ports that Launch needs.
const Ports = 8

// Server is a SeaweedFS process. It keeps its data and its ports across restarts. Call Stop, Restart
// and Close from one goroutine.
type Server struct {
	// Client is logged in as the server's administrator.
	Client *minio.Client

	dir     string
	ports   []string
	process *os.Process
	done    chan struct{} // closed when process has exited
}

// Start starts a server with an empty Bucket. The server is killed when the test ends.
func Start(t testing.TB) *Server {
	t.Helper()
	var ports []string
	for range Ports {
		ports = append(ports, testkit.ReservePort(t))
	}
	s, err := Launch(ports)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Launch is Start for programs other than tests. It needs Ports unused ports, and the caller must call
// Close.
func Launch(ports []string) (*Server, error) {
	dir, err := os.MkdirTemp("", "seaweed") // short enough for the path of a Unix socket
	if err != nil {
		return nil, err
	}
	s := &Server{dir: dir, ports: ports}
	if err := s.initialize(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Server) initialize() (err error) {
	s.Client, err = minio.New(s.Address(), &minio.Options{Region: "us-east-1", MaxRetries: 1,
		Creds: credentials.NewStaticV4(adminKey, SecretKey, ""), BucketLookup: minio.BucketLookupPath,
		Transport: &http.Transport{DisableCompression: true, IdleConnTimeout: time.Second}})
	if err != nil {
		return err
	}
	identities := fmt.Sprintf(`{"identities": [
		{"name": "admin", "actions": ["Admin"], "credentials": [{"accessKey": %q, "secretKey": %[3]q}]},
		{"name": "node", "actions": ["Read", "Write", "List"], "credentials": [{"accessKey": %[2]q, "secretKey": %[3]q}]}]}`,
		adminKey, AccessKey, SecretKey)
	if err := os.WriteFile(filepath.Join(s.dir, "s3.json"), []byte(identities), 0o600); err != nil {
		return err
	}
	if err := s.Restart(); err != nil {
		return err
	}
	if err := s.Client.MakeBucket(context.Background(), Bucket, minio.MakeBucketOptions{}); err != nil {
		return fmt.Errorf("create the bucket: %w", err)
	}
	// The first upload waits for the volume server, and creates the bucket's volumes.
	return s.await(func(ctx context.Context) error {
		_, err := s.Client.PutObject(ctx, Bucket, "ready", strings.NewReader("1"), 1, minio.PutObjectOptions{})
		return errors.Join(err, s.Client.RemoveObject(ctx, Bucket, "ready", minio.RemoveObjectOptions{}))
	})
}

// Address returns the host and port of the S3 API.
func (s *Server) Address() string { return "127.0.0.1:" + s.ports[0] }

// URL returns the endpoint of the S3 API.
func (s *Server) URL() string { return "http://" + s.Address() }

// Config returns the lines of a Leveret configuration file that define the server as the store name.
func (s *Server) Config(name string) string { return Config(name, s.URL()) }

// Config is Server.Config for any endpoint, such as that of a Proxy.
func Config(name, endpoint string) string {
	return fmt.Sprintf("archive.%[1]s.endpoint = %[2]s\narchive.%[1]s.bucket = %[3]s\n"+
		"archive.%[1]s.access_key_id = %[4]s\narchive.%[1]s.secret_access_key = %[5]s\n",
		name, endpoint, Bucket, AccessKey, SecretKey)
}

// Objects returns the size of each object of Bucket whose key starts with prefix.
func (s *Server) Objects(ctx context.Context, prefix string) (map[string]int64, error) {
	sizes := map[string]int64{}
	for o := range s.Client.ListObjectsIter(ctx, Bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, o.Err
		}
		sizes[o.Key] = o.Size
	}
	return sizes, ctx.Err()
}

// Stop kills the server, if it is running, and waits until it has exited.
func (s *Server) Stop() {
	if s.process == nil {
		return
	}
	_ = s.process.Kill() // fails if the process has already exited
	<-s.done
	s.process = nil
	// SeaweedFS names a socket after each gRPC port, in a directory that cannot be configured.
	for i, flag := range portFlags {
		if service, isGRPC := strings.CutSuffix(flag, ".port.grpc"); isGRPC {
			_ = os.Remove("/tmp/seaweedfs-" + service + "-grpc-" + s.ports[i] + ".sock") // it may not exist yet
		}
	}
}

// Restart stops the server if it is running, starts it, and waits until it answers. After a restart
// with data, SeaweedFS delays uploads for up to 15 seconds more.
func (s *Server) Restart() error {
	s.Stop()
	weed, err := Program("weed")
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(weed, "-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
		"-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=200",
		"-volume.minFreeSpace=100MiB", "-filer.localSocket=filer.sock",
		"-s3", "-s3.config=s3.json", "-s3.localSocket=s3.sock", "-s3.port.iceberg=0")
	for i, flag := range portFlags {
		cmd.Args = append(cmd.Args, "-"+flag+"="+s.ports[i])
	}
	// The test's environment could name a proxy, further credentials or other settings.
	cmd.Env = []string{"HOME=" + s.dir}
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = s.dir, log, log, attributes()
	started, done := make(chan error), make(chan struct{})
	go func() { // Stop waits for it
		defer close(done)
		runtime.LockOSThread() // the kernel kills the process when this thread exits
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			_ = cmd.Wait() // the process always ends by a signal
		}
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("start SeaweedFS: %w", err)
	}
	s.process, s.done = cmd.Process, done
	return s.await(func(ctx context.Context) error {
		_, err := s.Client.ListBuckets(ctx)
		return err
	})
}

// await repeats a request until it succeeds.
func (s *Server) await(request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for {
		err := request(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(25 * time.Millisecond):
			continue
		case <-s.done:
		case <-ctx.Done():
		}
		log, _ := os.ReadFile(filepath.Join(s.dir, "log")) // only for the message
		return fmt.Errorf("SeaweedFS did not start: %w\n%s", err, log[max(0, len(log)-4096):])
	}
}

// Close stops the server and deletes its data.
func (s *Server) Close() error {
	s.Stop()
	return os.RemoveAll(s.dir)
}

// Program returns the path of a program that test/conda.sh installs, such as weed or duckdb.
func Program(name string) (string, error) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/leveretmq/leveret").Output()
	if err != nil {
		return "", fmt.Errorf("find the main module: %w", err)
	}
	script := exec.Command(filepath.Join(strings.TrimSpace(string(root)), "test", "conda.sh"))
	script.Stderr = os.Stderr
	dir, err := script.Output()
	if err != nil {
		return "", fmt.Errorf("find %s with test/conda.sh: %w", name, err)
	}
	return filepath.Join(strings.TrimSpace(string(dir)), name), nil
}
