package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"cmp"
	"compress/gzip"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// entry is a file, directory or symbolic link in an archive.
type entry struct {
	contents []byte
	mode     fs.FileMode
	link     string // if not empty, the target of a symbolic link
	owner    int    // user and group ID
}

// tree holds the entries of an archive by path. Directory paths end with a slash.
type tree map[string]entry

// archive writes the binary archive for one platform: a tar.gz file, or a zip file for Windows,
// which can open that without extra tools.
func (d *dist) archive(platform, binaryPath string) error {
	name := "leveret_" + d.version + "_" + strings.ReplaceAll(platform, "/", "_")
	binary, err := os.ReadFile(binaryPath)
	if err != nil {
		return err
	}
	all := tree{name + "/" + filepath.Base(binaryPath): {contents: binary, mode: 0o755}}
	documents, err := d.documents()
	if err != nil {
		return err
	}
	for file, e := range documents {
		all[name+"/"+file] = e
	}
	licenses, err := d.licenses(binaryPath)
	if err != nil {
		return err
	}
	all[name+"/"+licensesFile] = entry{contents: licenses, mode: 0o644}
	from := map[string]string{"LICENSE": "LICENSE", "leveret.conf": "deploy/package/leveret.conf"}
	if strings.HasPrefix(platform, "linux/") {
		from["leveret.service"] = "deploy/leveret.service"
	}
	for to, file := range from {
		contents, err := os.ReadFile(filepath.Join(d.root, file))
		if err != nil {
			return err
		}
		all[name+"/"+to] = entry{contents: contents, mode: 0o644}
	}
	if strings.HasPrefix(platform, "windows/") {
		packed, err := all.zip(d.time)
		return cmp.Or(err, d.write(name+".zip", packed))
	}
	for file, text := range d.helpFiles {
		all[name+"/"+file] = entry{contents: text, mode: 0o644}
	}
	packed, err := all.tar(d.time)
	if err == nil {
		packed, err = compress(packed)
	}
	return cmp.Or(err, d.write(name+".tar.gz", packed))
}

// tar returns a reproducible tar archive: the entries are sorted and all have the same time.
func (t tree) tar(at time.Time) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(t)) {
		e := t[name]
		h := &tar.Header{Name: name, Mode: int64(e.mode.Perm()), Size: int64(len(e.contents)), ModTime: at,
			Typeflag: tar.TypeReg, Uid: e.owner, Gid: e.owner}
		switch {
		case e.link != "":
			h.Typeflag, h.Linkname = tar.TypeSymlink, e.link
		case strings.HasSuffix(name, "/"):
			h.Typeflag = tar.TypeDir
		}
		if e.mode&fs.ModeSticky != 0 {
			h.Mode |= 0o1000
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(e.contents); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func (t tree) zip(at time.Time) ([]byte, error) {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(t)) {
		h := &zip.FileHeader{Name: name, Modified: at, Method: zip.Deflate}
		h.SetMode(t[name].mode)
		f, err := w.CreateHeader(h)
		if err != nil {
			return nil, err
		}
		if _, err := f.Write(t[name].contents); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

func compress(contents []byte) ([]byte, error) {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	if _, err := io.Copy(w, bytes.NewReader(contents)); err != nil {
		return nil, err
	}
	err := w.Close()
	return b.Bytes(), err
}
