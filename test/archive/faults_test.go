package archive

import (
	"bytes"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/test/harness"
	"github.com/leveretmq/leveret/test/harness/seaweed"
)

const (
	smallPolicy = `"archive": "cold", "local-max-length-bytes": 1000000, "stream-max-segment-size-bytes": 500000`
	wrongSecret = "a-wrong-secret-9c41d7"
)

// archived is a node whose stream has end messages, the oldest of which are only in the archive.
type archived struct {
	*node
	store  *seaweed.Server
	proxy  *seaweed.Proxy
	prefix string
	config string
	end    int
}

func startArchived(t *testing.T, store *seaweed.Server, prefix, policy string) *archived {
	a := &archived{store: store, proxy: store.Proxy(t), prefix: prefix}
	a.config = storesConfig(a.proxy.URL, prefix) + "log.console.level = debug\n"
	a.node = startNode(t, a.config)
	a.setPolicy(policy)
	a.declare(events)
	a.write(2)
	a.await(events, "the oldest messages leave the disk", func(s status) bool { return s.Archive.LocalFirst > 0 })
	return a
}

func (a *archived) write(megabytes int) {
	write(a.t, []*node{a.node}, a.end, a.end+megabytes*perMB, nil)
	a.end += megabytes * perMB
}

// A fault breaks the archive, and returns the function that repairs it.
type fault func(*archived) (repair func())

func inProxy(f seaweed.Fault) fault {
	return func(a *archived) func() {
		a.proxy.Set(f)
		return func() { a.proxy.Set(seaweed.None) }
	}
}

func inConfig(old, new string) fault {
	return func(a *archived) func() {
		a.configure(strings.ReplaceAll(a.config, old, new))
		a.Restart()
		return func() {
			a.configure(a.config)
			a.Restart()
		}
	}
}

// inObject replaces the stream's oldest object with the result of change, or deletes it if that is nil.
func inObject(change func([]byte) []byte) fault {
	return func(a *archived) func() {
		t, c := a.t, a.store.Client
		key := slices.Min(slices.Collect(maps.Keys(objects(t, a.store, a.prefix+"/cold/streams/"))))
		object, err := c.GetObject(t.Context(), seaweed.Bucket, key, minio.GetObjectOptions{})
		testkit.Check(t, err)
		defer object.Close()
		whole, err := io.ReadAll(object)
		testkit.Check(t, err)
		put := func(data []byte) {
			_, err := c.PutObject(t.Context(), seaweed.Bucket, key, bytes.NewReader(data), int64(len(data)),
				minio.PutObjectOptions{})
			testkit.Check(t, err)
		}
		if changed := change(slices.Clone(whole)); changed != nil {
			put(changed)
		} else {
			testkit.Check(t, c.RemoveObject(t.Context(), seaweed.Bucket, key, minio.RemoveObjectOptions{}))
		}
		return func() { put(whole) }
	}
}

// TestStoreFaults checks for each fault that the doctor names it, that no message leaves the local disk
// before it is archived, and that readers wait instead of skipping.
func TestStoreFaults(t *testing.T) {
	t.Parallel()
	store := seaweed.Start(t)
	for name, c := range map[string]struct {
		fault         fault
		blocksUploads bool
		code, text    string
	}{
		"outage":             {inProxy(seaweed.Outage), true, "archive_unreachable", "cannot reach"},
		"throttling":         {inProxy(seaweed.Throttle), true, "archive_throttled", "HTTP 503 SlowDown"},
		"credentials":        {inConfig(seaweed.SecretKey, wrongSecret), true, "archive_access_denied", "refused the credentials"},
		"bucket":             {inConfig("bucket = "+seaweed.Bucket, "bucket = absent"), true, "archive_bucket_not_found", "the bucket absent"},
		"unknown-store":      {inConfig("archive.cold.", "archive.renamed."), true, "archive_not_configured", "archive.cold.*"},
		"truncated-download": {inProxy(seaweed.Truncate), false, "archive_unreachable", "was truncated"},
		"truncated-object":   {inObject(func(b []byte) []byte { return b[:len(b)/2] }), false, "archive_object_corrupt", "is truncated"},
		"changed-object":     {inObject(func(b []byte) []byte { b[len(b)/2]++; return b }), false, "archive_object_corrupt", "checksum"},
		"missing-object":     {inObject(func([]byte) []byte { return nil }), false, "archive_object_not_found", "does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := startArchived(t, store, name, smallPolicy)
			repair, beforeFault := c.fault(a), a.end
			a.write(2)
			awaitReaders := startReaders(t, []*node{a.node}, a.end)
			a.await(events, "reads fail", func(s status) bool { return s.isFailing("read") })
			if !c.blocksUploads {
				a.awaitDoctor(c.code+": ", c.text)
			} else {
				a.awaitDoctor(c.code+": ", c.text, "archive_backlog: ")
				s := a.await(events, "uploads fail", func(s status) bool { return s.isFailing("upload") })
				if s.Archive.First != 0 || s.Archive.LocalFirst > s.Archive.ArchivedEnd ||
					s.Archive.ArchivedEnd > beforeFault {
					t.Errorf("messages from offset %d on must stay on the disk: %+v", beforeFault, s)
				}
			}
			if strings.Contains(a.scrape("/metrics"), "\nrabbitmq_archive_failures 0\n") {
				t.Error("the metrics show no failure")
			}
			if name == "credentials" {
				a.expectNoCredentials()
			}

			repair()
			awaitReaders()
			a.await(events, "local retention continues", func(s status) bool { return s.Archive.LocalFirst >= beforeFault })
			a.awaitDoctor()
		})
	}
}

// expectNoCredentials searches everything that the node shows or stores for the credentials of its stores.
func (n *node) expectNoCredentials() {
	check, err := harness.Command(n.t, "config", "check", n.configFile).CombinedOutput()
	testkit.Check(n.t, err)
	shown := map[string]string{"log": n.Output(), "config check": string(check), "metrics": n.scrape("/metrics/per-object"),
		"doctor": n.tool("doctor"), "environment": n.tool("ctl", "environment"), "report": n.tool("ctl", "report"),
		"status": n.tool("ctl", "status"), "export_definitions": n.tool("ctl", "export_definitions", "-")}
	for _, path := range []string{"config/effective", "definitions", "overview", "nodes", "queues", "leveret/archive",
		"leveret/attention?all=true", "leveret/backup"} {
		shown[path] = n.api(http.MethodGet, path, "")
	}
	testkit.Check(n.t, filepath.WalkDir(n.Dir(), func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			data, _ := os.ReadFile(path) // the node may have deleted the file
			shown[path] = string(data)
		}
		return nil
	}))
	for _, place := range []string{"environment", "report", "config/effective"} {
		if !strings.Contains(shown[place], "credentials/cold") {
			n.t.Errorf("%s does not show the store's other settings:\n%s", place, shown[place])
		}
	}
	for place, text := range shown {
		for _, secret := range []string{seaweed.AccessKey, seaweed.SecretKey, wrongSecret} {
			if strings.Contains(text, secret) {
				n.t.Errorf("%s contains the credential %s", place, secret)
			}
		}
	}
}
