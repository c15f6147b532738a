package backup

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/persistence"
)

// previewKey names the PAX record of a file's first entry that has the manifest without parts. A reader of a pipe needs
// it, because it gets the manifest last. Tar programs ignore this key.
const previewKey = "comment"

func (m Manifest) preview() string {
	names := m.Names()
	m.Members, m.SHA256 = nil, ""
	for _, name := range names {
		m.Members = append(m.Members, Member{Name: name})
	}
	b, _ := json.Marshal(m) // the time is current, or was parsed from JSON
	return string(b)
}

var (
	errForeign   = errors.New("invalid backup: the file is not a Leveret cluster backup")
	errTruncated = errors.New("invalid backup: the file is truncated or corrupt; use another copy or backup")
)

// OpenFile reads the manifest of a backup file, or its preview if the file cannot seek.
func OpenFile(file io.Reader) (*Reader, error) {
	r := &Reader{}
	if seeker, ok := file.(io.Seeker); ok {
		if start, err := seeker.Seek(0, io.SeekCurrent); err == nil {
			t, h, err := openTar(file)
			if err == nil {
				r.Manifest, err = walkTar(t, h, nil, nil)
			}
			if err == nil {
				_, err = seeker.Seek(start, io.SeekStart)
			}
			if err != nil {
				return nil, err
			}
		}
	}
	t, first, err := openTar(file)
	if err != nil {
		return nil, err
	}
	if r.Manifest == nil {
		r.Manifest = &Manifest{}
		err := json.Unmarshal([]byte(first.PAXRecords[previewKey]), r.Manifest)
		if err != nil || !r.Manifest.hasValidNames() {
			return nil, fmt.Errorf("%w, or is corrupt; if it was repacked, read it from a file instead of a pipe", errForeign)
		}
	}
	r.walk = func(members []string, visit func(string, int, io.Reader) error) error {
		m, err := walkTar(t, first, members, visit)
		if err != nil {
			return err
		}
		if m.preview() != r.Manifest.preview() {
			return errTruncated
		}
		r.Manifest.Members = m.Members
		return nil
	}
	return r, nil
}

func openTar(file io.Reader) (*tar.Reader, *tar.Header, error) {
	t, err := persistence.OpenBackupTar(file)
	if err != nil {
		return nil, nil, err
	}
	switch h, err := t.Next(); {
	case err == io.EOF || isMalformed(err):
		return nil, nil, fmt.Errorf("%w, or is truncated", errForeign)
	case err != nil:
		return nil, nil, err
	case h.Name == "leveret-backup":
		return nil, nil, fmt.Errorf("%w, but that of a single node; use the command restore", errForeign)
	default:
		return t, h, nil
	}
}

func isMalformed(err error) bool { return err == tar.ErrHeader || err == io.ErrUnexpectedEOF }

// walkTar visits the parts of members from the entry h on, and returns the manifest. It accepts the directory entries
// and the order of "tar --sort=name", so that the objects of a store can be packed into a file.
func walkTar(
	t *tar.Reader, h *tar.Header, members []string, visit func(string, int, io.Reader) error,
) (m *Manifest, err error) {
	for err == nil {
		name := strings.TrimPrefix(h.Name, "./")
		switch member, index, isPart := parsePartName(name); {
		case h.Typeflag == tar.TypeDir:
		case name == manifestName && m == nil && h.Size <= maxManifestBytes:
			var data []byte
			if data, err = io.ReadAll(t); err == nil {
				m, err = parseManifest(data)
			}
		case !isPart || h.Typeflag != tar.TypeReg || h.Size > partSize:
			err = fmt.Errorf("%w: it has the entry %.100q", errForeign, h.Name)
		case slices.Contains(members, member):
			err = visit(member, index, t)
		}
		if err == nil {
			h, err = t.Next()
		}
	}
	switch {
	case err == io.EOF && m != nil:
		return m, nil
	case err == io.EOF || isMalformed(err):
		return nil, errTruncated
	}
	return nil, err
}

var fileEnd = lazyregexp.New(`\]\}\],"sha256":"[0-9a-f]{64}"\}\x00{512}\x00{512,}$`)

// EndsFile reports whether tail, the last 2 KiB or more of a download, has the end of a manifest and of its archive.
func EndsFile(tail []byte) bool { return fileEnd().Match(tail) }
