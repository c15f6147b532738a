package main

import (
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// manifests writes the Kubernetes manifests, with the image tag set to this version.
func (d *dist) manifests() error {
	for from, to := range map[string]string{"leveret.yaml": "kubernetes", "cluster.yaml": "kubernetes_cluster"} {
		text, err := os.ReadFile(filepath.Join(d.root, "deploy", "kubernetes", from))
		if err != nil {
			return err
		}
		tagged := strings.ReplaceAll(string(text), "image: leveret\n", "image: leveret:"+d.version+"\n")
		if err := d.write("leveret_"+d.version+"_"+to+".yaml", []byte(tagged)); err != nil {
			return err
		}
	}
	return nil
}

// describeRelease writes the release notes and the software bill of materials (SBOM).
func (d *dist) describeRelease(binaries []string) error {
	changes, err := os.ReadFile(filepath.Join(d.root, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	notes, err := releaseNotes(string(changes), d.version)
	if err != nil {
		return err
	}
	if err := d.write("NOTES.md", []byte(notes)); err != nil {
		return err
	}
	list, err := d.sbom(binaries)
	if err != nil {
		return err
	}
	return d.write("leveret_"+d.version+".cdx.json", list)
}

// releaseNotes returns the changelog section whose heading ends with the version.
func releaseNotes(changes, version string) (string, error) {
	heading := regexp.MustCompile(`(?m)^## .*\b` + regexp.QuoteMeta(version) + `\n`).FindStringIndex(changes)
	if heading == nil {
		return "", fmt.Errorf("CHANGELOG.md has no heading that ends with %s", version)
	}
	text, _, _ := strings.Cut(changes[heading[1]:], "\n## ")
	return strings.TrimSpace(text) + "\n", nil
}

// component is one module in the SBOM.
type component struct {
	Type    string `json:"type"`
	Name    string `json:"name"`
	Version string `json:"version"`
	PURL    string `json:"purl"`
}

// sbom returns a CycloneDX document that lists all modules in the binaries' build information.
func (d *dist) sbom(binaries []string) ([]byte, error) {
	found := map[string]component{}
	for _, binaryPath := range binaries {
		info, err := buildinfo.ReadFile(binaryPath)
		if err != nil {
			return nil, err
		}
		toolchain := strings.TrimPrefix(info.GoVersion, "go")
		found["std"] = component{"library", "std", toolchain, "pkg:golang/std@" + toolchain}
		for _, m := range info.Deps {
			found[m.Path] = component{"library", m.Path, m.Version, "pkg:golang/" + m.Path + "@" + m.Version}
		}
	}
	var all []component
	for _, path := range slices.Sorted(maps.Keys(found)) {
		all = append(all, found[path])
	}
	return json.MarshalIndent(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "components": all,
		"metadata": map[string]any{
			"timestamp": d.time.Format(time.RFC3339),
			"component": component{"application", "leveret", d.version,
				"pkg:golang/github.com/leveretmq/leveret@v" + d.version},
		},
	}, "", "  ")
}
