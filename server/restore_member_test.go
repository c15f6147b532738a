package server

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/leveretmq/leveret/internal/datadir"
)

// TestRestoreMemberKeepsLinkOrigin restores a copy of a copy. Only the identity that names the queues of shovels stays.
func TestRestoreMemberKeepsLinkOrigin(t *testing.T) {
	dir, names := t.TempDir(), []string{"a@localhost", "b@localhost", "c@localhost", "d@localhost"}
	var firstID string
	seen := map[string]bool{}
	for i, name := range names[:3] {
		s, err := Start(t.Context(), Options{DataDir: dir, NodeName: name})
		if err != nil {
			t.Fatal(err)
		}
		id := s.broker.Nodes.ClusterID()
		if i == 0 {
			firstID = id
		}
		if cluster, node := s.broker.Links.Origin(); cluster != firstID || node != names[0] {
			t.Errorf("%s has the origin %s, %s", name, cluster, node)
		}
		if seen[id] || s.broker.Auth.LoginTokenRealm() != "" {
			t.Errorf("%s has the cluster ID or the session key of its original", name)
		}
		seen[id], dir = true, t.TempDir()
		var backup bytes.Buffer
		err = errors.Join(s.broker.Auth.EnsureLoginKey(t.Context()), s.Backup(t.Context(), &backup),
			s.Shutdown(t.Context()))
		if err == nil {
			_, err = datadir.RestoreMember(dir, &backup, datadir.RestoreMemberOptions{BackupID: "id",
				Renames: map[string]string{name: names[i+1]}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestRestoredOnlyMemberSkipsDiscovery restores a member without peers. Discovery would wait for a full cluster.
func TestRestoredOnlyMemberSkipsDiscovery(t *testing.T) {
	o := Options{DataDir: t.TempDir(), Cluster: Cluster{Listen: "127.0.0.1:0", Secret: []byte("s")}}
	s, err := Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	var backup bytes.Buffer
	err = errors.Join(s.Backup(t.Context(), &backup), s.Shutdown(t.Context()))
	if o.DataDir = t.TempDir(); err == nil {
		_, err = datadir.RestoreMember(o.DataDir, &backup, datadir.RestoreMemberOptions{BackupID: "id"})
	}
	o.Cluster.Find = func(context.Context) ([]string, error) { return nil, errors.New("discovery has run") }
	if err == nil {
		s, err = Start(t.Context(), o)
	}
	if err == nil {
		err = s.Shutdown(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
}
