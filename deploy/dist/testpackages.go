package main

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// testPlatforms has each platform's name in npm, and its wheel tags. The Linux binary is static, so it runs with any
// C library.
var testPlatforms = map[string]struct{ os, cpu, tags string }{
	"linux/amd64":   {"linux", "x64", "manylinux2014_x86_64.musllinux_1_1_x86_64"},
	"linux/arm64":   {"linux", "arm64", "manylinux2014_aarch64.musllinux_1_1_aarch64"},
	"linux/arm":     {"linux", "arm", "linux_armv6l.manylinux2014_armv7l.musllinux_1_1_armv7l"},
	"darwin/amd64":  {"darwin", "x64", "macosx_12_0_x86_64"},
	"darwin/arm64":  {"darwin", "arm64", "macosx_12_0_arm64"},
	"windows/amd64": {"win32", "x64", "win_amd64"},
	"windows/arm64": {"win32", "arm64", "win_arm64"},
}

// testPackages writes the Python wheel and the npm package that start a broker in a test.
func (d *dist) testPackages(platform, binaryPath string) error {
	p, ok := testPlatforms[platform]
	if !ok {
		fmt.Fprintf(os.Stderr, "dist: no wheel and no npm package are built for %s\n", platform)
		return nil
	}
	binary, binaryErr := os.ReadFile(binaryPath)
	license, licenseErr := os.ReadFile(filepath.Join(d.root, "LICENSE"))
	licenses, err := d.licenses(binaryPath)
	if err := cmp.Or(binaryErr, licenseErr, err); err != nil {
		return err
	}
	common := tree{"bin/leveret" + filepath.Ext(binaryPath): {contents: binary, mode: 0o755},
		"LICENSE": {contents: license, mode: 0o644}, licensesFile: {contents: licenses, mode: 0o644}}
	return cmp.Or(d.wheel(common, p.tags), d.npmPackage(common, p.os, p.cpu))
}

// withSources returns common and the files of the checkout's directory dir, all below prefix.
func (d *dist) withSources(common tree, dir, prefix string) (tree, error) {
	all := tree{}
	for name, e := range common {
		all[prefix+name] = e
	}
	files, err := os.ReadDir(filepath.Join(d.root, dir))
	for _, f := range files {
		if f.Type().IsRegular() && !strings.HasPrefix(f.Name(), ".") {
			contents, readErr := os.ReadFile(filepath.Join(d.root, dir, f.Name()))
			all[prefix+f.Name()], err = entry{contents: contents, mode: 0o644}, cmp.Or(err, readErr)
		}
	}
	return all, err
}

const wheelMetadata = `Metadata-Version: 2.1
Name: leveret
Version: %s
Summary: A RabbitMQ-compatible broker for your tests, with pytest fixtures
Home-page: https://github.com/leveretmq/leveret
License: Apache-2.0
Requires-Python: >=3.9
`

func (d *dist) wheel(common tree, tags string) error {
	all, err := d.withSources(common, "deploy/python/leveret", "leveret/")
	if err != nil {
		return err
	}
	version := strings.ReplaceAll(d.version, "-", "") // 1.0.0-rc1 is 1.0.0rc1 in Python
	info := "leveret-" + version + ".dist-info/"
	add := func(name, text string) { all[info+name] = entry{contents: []byte(text), mode: 0o644} }
	add("METADATA", fmt.Sprintf(wheelMetadata, version))
	add("WHEEL", "Wheel-Version: 1.0\nGenerator: leveret-dist\nRoot-Is-Purelib: false\nTag: py3-none-"+
		strings.ReplaceAll(tags, ".", "\nTag: py3-none-")+"\n")
	add("entry_points.txt", "[pytest11]\nleveret = leveret.pytest_plugin\n")
	record := ""
	for _, name := range slices.Sorted(maps.Keys(all)) {
		sum := sha256.Sum256(all[name].contents)
		record += fmt.Sprintf("%s,sha256=%s,%d\n", name, base64.RawURLEncoding.EncodeToString(sum[:]),
			len(all[name].contents))
	}
	add("RECORD", record+info+"RECORD,,\n")
	packed, err := all.zip(d.time)
	return cmp.Or(err, d.write("leveret-"+version+"-py3-none-"+tags+".whl", packed))
}

func (d *dist) npmPackage(common tree, system, cpu string) error {
	const manifestPath = "package/package.json"
	all, err := d.withSources(common, "deploy/node", "package/")
	var manifest map[string]any
	if err := cmp.Or(err, json.Unmarshal(all[manifestPath].contents, &manifest)); err != nil {
		return err
	}
	manifest["version"], manifest["os"], manifest["cpu"] = d.version, []string{system}, []string{cpu}
	text, err := json.MarshalIndent(manifest, "", "  ")
	all[manifestPath] = entry{contents: text, mode: 0o644}
	packed, tarErr := all.tar(d.time)
	packed, gzipErr := compress(packed)
	return cmp.Or(err, tarErr, gzipErr, d.write("leveret-"+d.version+"-"+system+"-"+cpu+".tgz", packed))
}
