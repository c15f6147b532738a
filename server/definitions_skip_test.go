package server

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
)

func TestUnchangedDefinitionsAreSkipped(t *testing.T) {
	file := filepath.Join(t.TempDir(), "definitions.json")
	o := Options{DataDir: t.TempDir(), Definitions: file}
	for _, step := range []struct {
		what, inFile string
		skip         bool
		want         string
	}{
		{"first start", "1", true, "1"},
		{"same file", "1", true, `"edited"`},
		{"changed file", "2", true, "2"},
		{"same file again", "2", true, `"edited"`},
		{"same file without the option", "2", false, "2"},
	} {
		if err := os.WriteFile(file, []byte(`{"global_parameters":[{"name":"p","value":`+step.inFile+`}]}`),
			0o600); err != nil {
			t.Fatal(err)
		}
		o.SkipUnchangedDefinitions = step.skip
		s, err := Start(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Reload(t.Context()); err != nil {
			t.Error(err)
		}
		if p, err := s.broker.Parameters.GetGlobal("p"); err != nil || string(p.Value) != step.want {
			t.Errorf("%s: the parameter is %s (%v), want %s", step.what, p.Value, err, step.want)
		}
		if _, err := s.broker.Parameters.PutGlobal(t.Context(),
			meta.GlobalParameter{Name: "p", Value: []byte(`"edited"`)}); err != nil {
			t.Error(err)
		}
		if err := s.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// An export contains the ID of the cluster that it came from. If an import adopted that ID, nodes
// could no longer join the importing cluster.
func TestClusterIDCannotBeChanged(t *testing.T) {
	s, err := Start(t.Context(), Options{DataDir: t.TempDir(), NodeName: "n@127.0.0.1",
		Cluster: Cluster{Listen: "127.0.0.1:0", Secret: []byte("s")}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Shutdown(t.Context())
	const name = "internal_cluster_id"
	before, err := s.broker.Parameters.GetGlobal(name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.broker.Import(t.Context(),
		[]byte(`{"global_parameters":[{"name":"`+name+`","value":"other"}]}`)); err != nil {
		t.Errorf("import: %v", err)
	}
	if _, err := s.broker.Parameters.PutGlobal(t.Context(),
		meta.GlobalParameter{Name: name, Value: []byte(`"other"`)}); err == nil {
		t.Error("the cluster ID could be set")
	}
	if s.broker.Parameters.DeleteGlobal(t.Context(), name) == nil {
		t.Error("the cluster ID could be deleted")
	}
	if after, err := s.broker.Parameters.GetGlobal(name); err != nil || !bytes.Equal(after.Value, before.Value) {
		t.Errorf("the cluster ID changed from %s to %s (%v)", before.Value, after.Value, err)
	}
}
