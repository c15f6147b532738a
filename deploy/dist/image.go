package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// exitUnavailable is the exit code of rootfs.sh on a machine that cannot build the image.
const exitUnavailable = 69

// image writes a container image for `docker load`, with the same files and configuration that the
// Dockerfile produces. On a machine that lacks the image's Debian packages, only -release and -image fail.
func (d *dist) image(binaryPath string) error {
	root := filepath.Join(d.work, "rootfs")
	out, err := d.command("deploy/rootfs.sh", binaryPath, "/bin/busybox", root).Output()
	optional := !d.release && !d.imageOnly
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitUnavailable && optional {
		fmt.Fprintln(os.Stderr, "dist: warning: the image is not built; all other files are")
		return nil
	}
	if err != nil {
		return fmt.Errorf("rootfs.sh: %w\n%s", err, out)
	}
	dockerfile, err := os.ReadFile(filepath.Join(d.root, "Dockerfile"))
	if err != nil {
		return err
	}
	layer, err := buildLayer(root, dockerfile, d.time)
	if err != nil {
		return err
	}
	config, err := d.imageConfig(dockerfile, layer)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%x", sha256.Sum256(config))
	manifest, err := json.Marshal([]map[string]any{{"Config": name + ".json",
		"RepoTags": []string{"leveret:" + d.version}, "Layers": []string{"layer.tar"}}})
	if err != nil {
		return err
	}
	packed, err := tree{name + ".json": {contents: config, mode: 0o644},
		"layer.tar": {contents: layer, mode: 0o644}, "manifest.json": {contents: manifest, mode: 0o644}}.tar(d.time)
	if err == nil {
		packed, err = compress(packed)
	}
	if err != nil {
		return err
	}
	return d.write("leveret_"+d.version+"_image_"+runtime.GOARCH+".tar.gz", packed)
}

// imageUID is the user and group ID in the image. It must match the Dockerfile.
const imageUID = 999

// buildLayer packs the tree at root. Its files belong to root, except for the directories that the
// Dockerfile gives to imageUID.
func buildLayer(root string, dockerfile []byte, at time.Time) ([]byte, error) {
	chown := regexp.MustCompile(fmt.Sprintf(`(?m)^RUN chown -R %d:%[1]d (.+)$`, imageUID)).FindSubmatch(dockerfile)
	if chown == nil {
		return nil, fmt.Errorf("the Dockerfile has no line that gives directories to user %d", imageUID)
	}
	all := tree{}
	err := filepath.WalkDir(root, func(path string, f fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		info, err := f.Info()
		if err != nil {
			return err
		}
		name := filepath.ToSlash(strings.TrimPrefix(path, root+string(filepath.Separator)))
		e := entry{mode: info.Mode()}
		for _, dir := range strings.Fields(string(chown[1])) {
			if strings.HasPrefix("/rootfs/"+name+"/", dir+"/") {
				e.owner = imageUID
			}
		}
		switch {
		case f.IsDir():
			name += "/"
		case info.Mode()&fs.ModeSymlink != 0:
			e.link, err = os.Readlink(path)
		default:
			e.contents, err = os.ReadFile(path)
		}
		all[name] = e
		return err
	})
	if err != nil {
		return nil, err
	}
	return all.tar(at)
}

// imageConfig derives the image's runtime configuration from the last stage of the Dockerfile, so
// that it is defined in one place.
func (d *dist) imageConfig(dockerfile, layer []byte) ([]byte, error) {
	last := dockerfile[bytes.LastIndex(dockerfile, []byte("\nFROM ")):]
	run := map[string]any{}
	for _, m := range regexp.MustCompile(`(?m)^([A-Z]+) (.+)$`).FindAllStringSubmatch(string(last), -1) {
		words, set := strings.Fields(m[2]), map[string]struct{}{}
		switch m[1] {
		case "ENV":
			run["Env"] = words
		case "STOPSIGNAL":
			run["StopSignal"] = m[2]
		case "VOLUME":
			set[m[2]] = struct{}{}
			run["Volumes"] = set
		case "EXPOSE":
			for _, port := range words {
				set[port+"/tcp"] = struct{}{}
			}
			run["ExposedPorts"] = set
		case "CMD", "ENTRYPOINT":
			var command []string
			if err := json.Unmarshal([]byte(m[2]), &command); err != nil {
				return nil, fmt.Errorf("%s of the Dockerfile: %w", m[1], err)
			}
			run[m[1][:1]+strings.ToLower(m[1][1:])] = command
		case "FROM", "COPY": // the layer holds the result
		default:
			return nil, fmt.Errorf("the instruction %s in the Dockerfile's last stage is not supported", m[1])
		}
	}
	return json.Marshal(map[string]any{
		"architecture": runtime.GOARCH, "os": "linux", "created": d.time.Format(time.RFC3339), "config": run,
		// Podman can build on an image only if every layer has an entry.
		"history": []map[string]string{{"created": d.time.Format(time.RFC3339), "created_by": "deploy/rootfs.sh"}},
		"rootfs": map[string]any{"type": "layers",
			"diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
}
