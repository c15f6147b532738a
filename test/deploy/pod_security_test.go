package deploy

import (
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
)

// restrictedPod has the fields that the Pod Security Standard "restricted" is about.
type restrictedPod struct {
	SecurityContext map[string]any        `yaml:"securityContext"`
	InitContainers  []restrictedContainer `yaml:"initContainers"`
	Containers      []restrictedContainer
	Volumes         []map[string]any
	Other           map[string]any `yaml:",inline"`
}

type restrictedContainer struct {
	Name            string
	Ports           []map[string]any
	SecurityContext map[string]any `yaml:"securityContext"`
}

// TestManifestsAreRestricted is stricter than the standard: it refuses every security setting that it does not know.
func TestManifestsAreRestricted(t *testing.T) {
	files, _ := filepath.Glob("../../deploy/kubernetes/*.yaml")
	pods := 0
	for _, name := range files {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		for d := yaml.NewDecoder(f); ; {
			var object struct {
				Spec struct{ Template struct{ Spec *restrictedPod } }
			}
			if err := d.Decode(&object); err == io.EOF {
				break
			} else if err != nil {
				t.Fatal(err)
			}
			if pod := object.Spec.Template.Spec; pod != nil {
				pods++
				t.Run(filepath.Base(name), pod.check)
			}
		}
	}
	if pods < 2 {
		t.Errorf("found only %d pod templates", pods)
	}
}

func (p *restrictedPod) check(t *testing.T) {
	checkSettings(t, "the pod", p.SecurityContext, map[string]any{"runAsNonRoot": true, "runAsUser": 999,
		"seccompProfile": map[string]any{"type": "RuntimeDefault"}}, "runAsGroup", "fsGroup", "fsGroupChangePolicy")
	for _, key := range []string{"hostNetwork", "hostPID", "hostIPC"} {
		if p.Other[key] != nil {
			t.Errorf("the pod sets %s", key)
		}
	}
	for _, volume := range p.Volumes {
		checkSettings(t, "a volume", volume, nil, "name", "configMap", "csi", "downwardAPI", "emptyDir", "ephemeral",
			"persistentVolumeClaim", "projected", "secret")
	}
	for _, c := range slices.Concat(p.InitContainers, p.Containers) {
		checkSettings(t, c.Name, c.SecurityContext, map[string]any{"allowPrivilegeEscalation": false,
			"capabilities": map[string]any{"drop": []any{"ALL"}}}, "readOnlyRootFilesystem")
		for _, port := range c.Ports {
			checkSettings(t, "a port", port, nil, "name", "containerPort", "protocol")
		}
	}
}

// checkSettings fails unless got has the required values, and otherwise only optional keys.
func checkSettings(t *testing.T, what string, got, required map[string]any, optional ...string) {
	t.Helper()
	for key, want := range required {
		if !reflect.DeepEqual(got[key], want) {
			t.Errorf("%s has %s = %v, want %v", what, key, got[key], want)
		}
	}
	for key := range got {
		if required[key] == nil && !slices.Contains(optional, key) {
			t.Errorf("%s sets %s", what, key)
		}
	}
}
