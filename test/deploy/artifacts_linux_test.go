package deploy

import (
	"debug/buildinfo"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testArtifacts unpacks the archive, the Debian package and the image in files, and checks their contents.
func testArtifacts(t *testing.T, files string) {
	dir := t.TempDir()
	runCommand(t, "sh", "-ec", `cd "$0"; mkdir archive image layer
		tar -xzf "$1"/leveret_*_linux_*.tar.gz -C archive --strip-components 1
		dpkg-deb -x "$1"/leveret_*.deb deb
		tar -xzf "$1"/leveret_*_image_*.tar.gz -C image; tar -xf image/layer.tar --numeric-owner -C layer
		grep -aq THIRD_PARTY_LICENSES.txt "$1"/leveret-[0-9]*.rpm`, dir, files)
	for binary, doc := range map[string]string{"archive/leveret": "archive",
		"deb/usr/bin/leveret": "deb/usr/share/doc/leveret", "layer/usr/local/bin/leveret": "layer/usr/share/doc/leveret"} {
		requireLicenses(t, filepath.Join(dir, binary), filepath.Join(dir, doc, "THIRD_PARTY_LICENSES.txt"))
	}
	followQuickStarts(t, dir+"/archive")
	testArchive(t, dir+"/archive")
	testImageFile(t, dir)
}

func requireLicenses(t *testing.T, binary, file string) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil || len(info.Deps) == 0 {
		t.Fatalf("%s lists no modules: %v", binary, err)
	}
	titles := []string{"Go"}
	for _, m := range info.Deps {
		titles = append(titles, m.Path+"@"+m.Version)
	}
	text := readFile(t, file)
	for _, title := range titles {
		_, section, _ := strings.Cut(text, "\n======== "+title+" ========\n")
		section, _, _ = strings.Cut(section, "\n======== ")
		if !regexp.MustCompile(`Redistribution|Permission|Apache License|Mozilla Public License`).MatchString(section) {
			t.Errorf("%s lacks the licence of %s", file, title)
		}
	}
}

// testArchive checks that the documents have no dead links, and that the sample configuration takes
// effect when the node starts as docs/start/install.md says.
func testArchive(t *testing.T, dir string) {
	for _, page := range strings.Fields(runCommand(t, "find", dir, "-name", "*.md")) {
		for _, m := range regexp.MustCompile(`\]\(([^):#]+)[#)]`).FindAllStringSubmatch(readFile(t, page), -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), m[1])); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	}
	sample := strings.ReplaceAll(readFile(t, dir+"/leveret.conf"), "#default_", "default_")
	writeFile(t, dir, "leveret.conf", sample+"data_dir = "+dir+"/elsewhere\n")
	start := regexp.MustCompile(`(?m)^leveret server .*`).FindString(readFile(t, dir+"/docs/start/install.md"))
	// The commands run in another directory, through a link. The tools find the node only if they read data_dir.
	out := runCommand(t, "unshare", "--net", "--pid", "--fork", "--mount-proc", "sh", "-ec",
		`cd "$1"; ln -s "$0/leveret" .; PATH=$PWD:$PATH:/usr/sbin; ip link set lo up; leveret config check; `+start+`
		leveret ctl list_users; grep -h 'config file' "$0"/elsewhere/logs/*
		echo 'heartbeta = 5' >>"$0/leveret.conf"; leveret doctor || true`, dir, t.TempDir())
	for _, want := range []string{"read: " + dir + "/leveret.conf", "admin\t[administrator]",
		"config file(s) : " + dir + "/leveret.conf", "unknown key heartbeta"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing in\n%s", want, out)
		}
	}
	// The sample is invalid by now, so these checks pass only if they do not read it.
	writeFile(t, dir, "other.conf", "")
	for _, command := range []string{
		"./leveret config check --config other.conf",
		"RABBITMQ_CONFIG_FILE=other.conf ./leveret config check",
		"RABBITMQ_CONFIG_FILES=other.conf ./leveret config check",
		"! ./leveret config check --as-rabbitmq | grep heartbeta",
		"chmod +t .; ./leveret config check | grep 'leveret.conf is ignored'",
	} {
		runCommand(t, "sh", "-ec", `cd "$0"; `+command, dir)
	}
}

// testImageFile compares the image of `make dist` with the one that the Dockerfile describes.
func testImageFile(t *testing.T, dir string) {
	tree := buildImageTree(t)
	chownImageTree(t, tree)
	list := func(root string) string {
		return runCommand(t, "sh", "-c", `find "$0" -mindepth 1 -printf '%P %M %U:%G %l\n' | sort`, root)
	}
	if got, want := list(dir+"/layer"), list(tree); got != want {
		t.Errorf("the layer has\n%s\nbut the Dockerfile builds\n%s", got, want)
	}
	if text := readFile(t, tree+"/usr/share/doc/busybox/SOURCE"); !strings.Contains(text, "busybox (= ") {
		t.Errorf("the source notice does not name BusyBox's version:\n%s", text)
	}
	var manifests []struct{ Config string }
	var image struct {
		Config struct {
			User            string
			Entrypoint, Cmd []string
		}
	}
	if err := json.Unmarshal([]byte(readFile(t, dir+"/image/manifest.json")), &manifests); err != nil {
		t.Fatal(err)
	}
	err := json.Unmarshal([]byte(readFile(t, dir+"/image/"+manifests[0].Config)), &image)
	if c := image.Config; err != nil || c.User != "" ||
		strings.Join(append(c.Entrypoint, c.Cmd...), " ") != dockerfileWord(t, "ENTRYPOINT")+" "+dockerfileWord(t, "CMD") {
		t.Errorf("the image's configuration is %+v: %v", c, err)
	}
}
