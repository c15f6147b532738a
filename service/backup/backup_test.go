package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/leveretmq/leveret/internal/testkit/archivetest"
)

func noProgress(int64, int64) error { return nil }

// pack returns a backup file in which each member has the given parts.
func pack(t testing.TB, encrypted bool, parts ...string) []byte {
	var file bytes.Buffer
	c := &coordinator{file: tar.NewWriter(&file), progress: noProgress,
		manifest: Manifest{Format: formatVersion, ID: "id", Time: time.Unix(1e9, 0).UTC(), Encrypted: encrypted}}
	for _, name := range []string{"a@host", "../b@höst"} {
		from := struct {
			io.ReadWriter
			io.Closer
		}{ReadWriter: bytes.NewBufferString(strings.Join(parts, ""))}
		c.peers = append(c.peers, &peer{Member: Member{Name: name}, conn: newConn(from)})
		c.manifest.Members = append(c.manifest.Members, Member{Name: name})
	}
	for _, data := range parts {
		for _, p := range c.peers {
			if err := c.addPart(p, Part{int64(len(data)), checksum([]byte(data))}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.complete(); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// unpack reads all members, which must get either want or an error.
func unpack(t testing.TB, file []byte, piped bool, identity, want string) error {
	var from io.Reader = bytes.NewReader(file)
	if piped {
		from = bytes.NewBuffer(file)
	}
	r, err := OpenFile(from)
	if err == nil && identity != "" {
		err = r.AddIdentities(strings.NewReader(identity))
	}
	if err != nil {
		return err
	}
	var complete atomic.Int32
	err = r.Read(r.Manifest.Names(), noProgress, func(member io.Reader) error {
		got, err := io.ReadAll(member)
		if err == nil && string(got) != want {
			t.Errorf("a member has %q", got)
		} else if err == nil {
			complete.Add(1)
		}
		return err
	})
	if n := complete.Load(); err == nil && (n != 2 || r.Manifest.ID != "id") || err != nil && n > 0 {
		t.Errorf("%d members of backup %q are complete, and the error is %v", n, r.Manifest.ID, err)
	}
	return err
}

func TestDamagedFilesAreRefused(t *testing.T) {
	file := pack(t, false, "first", "second")
	preview := bytes.Index(file, []byte("members/a%40host/000000\x00"))
	for _, piped := range []bool{false, true} {
		if err := unpack(t, file, piped, "", "firstsecond"); err != nil || !EndsFile(file) {
			t.Fatal(err)
		}
		for i, b := range file {
			const afterChecksum = 155 // padding in a tar header
			if (b == 0 || i%512 == afterChecksum || testing.Short() && i%7 != 0) && i%512 != 0 {
				continue
			}
			damaged := bytes.Clone(file)
			damaged[i] ^= 1
			if unpack(t, damaged, piped, "", "firstsecond") == nil && i >= preview {
				t.Errorf("a flipped bit at %d is accepted", i)
			}
			if b != 0 && unpack(t, file[:i], piped, "", "firstsecond") == nil || i%512 == 0 && EndsFile(file[:i]) {
				t.Errorf("the first %d bytes are accepted", i)
			}
		}
	}
}

func TestEncryptedMemberEndsAfterItsChecksums(t *testing.T) {
	key, _ := age.GenerateX25519Identity()
	var sealed strings.Builder
	w, _ := age.Encrypt(&sealed, key.Recipient())
	_, _ = io.WriteString(w, "plain")
	_ = w.Close()
	file := pack(t, true, sealed.String()[:9], sealed.String()[9:])
	if err := unpack(t, file, true, key.String(), "plain"); err != nil {
		t.Fatal(err)
	}
	if err := unpack(t, file[:bytes.Index(file, []byte(manifestName))], true, key.String(), "plain"); err != errTruncated {
		t.Error(err)
	}
}

func TestIdentitiesAsEditorsSaveThem(t *testing.T) {
	key, _ := age.GenerateX25519Identity()
	text := "# created: today\r\n" + key.String() + "\r\n"
	wide := func(order binary.AppendByteOrder, text string) (data []byte) {
		for _, r := range text {
			data = order.AppendUint16(data, uint16(r))
		}
		return data
	}
	for _, file := range [][]byte{
		[]byte("\ufeff" + text), []byte(" " + key.String() + " \t\n \n"), wide(binary.LittleEndian, "\ufeff"+text),
		wide(binary.BigEndian, "\ufeff"+text), wide(binary.LittleEndian, text),
	} {
		var r Reader
		if err := r.AddIdentities(bytes.NewReader(file)); err != nil || len(r.identities) != 1 {
			t.Errorf("%q: %v", file, err)
		}
	}
}

func TestCompressedFileNamesItsCause(t *testing.T) {
	var file bytes.Buffer
	w := gzip.NewWriter(&file)
	_, _ = w.Write(pack(t, false, "x"))
	_ = w.Close()
	for _, piped := range []bool{false, true} {
		if err := unpack(t, file.Bytes(), piped, "", "x"); err == nil || !strings.Contains(err.Error(), "gzip -d") {
			t.Error(err)
		}
	}
}

func TestForeignEntriesAreRefused(t *testing.T) {
	for _, h := range []tar.Header{
		{Name: "../meta.db"}, {Name: "members/../000000"}, {Name: "members/a/0"}, {Name: "/members/a/000000"},
		{Name: "leveret-backup"}, {Name: "members/a/000000", Typeflag: tar.TypeSymlink, Linkname: "/etc"},
		{Name: "members/a/000000", Size: partSize + 1}, {Name: manifestName, Size: 1 << 40},
	} {
		var file bytes.Buffer
		if err := tar.NewWriter(&file).WriteHeader(&h); err != nil {
			t.Fatal(err)
		}
		if err := unpack(t, append(file.Bytes(), pack(t, false, "x")...), false, "", "x"); !errors.Is(err, errForeign) {
			t.Errorf("%s: %v", h.Name, err)
		}
	}
}

func FuzzOpenFile(f *testing.F) {
	f.Add(pack(f, false, "x", "y"), true)
	f.Fuzz(func(t *testing.T, file []byte, piped bool) { _ = unpack(t, file, piped, "", "xy") })
}

func TestPartsAreReportedInOrder(t *testing.T) {
	data := make([]byte, 2*partSize+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	second, rest := make(chan struct{}), data
	w := newPartWriter(t.Context(), partSize, func(_ context.Context, index int, _ []byte) error {
		if index == 1 {
			close(second)
		}
		<-second
		return nil
	}, func(p Part, part []byte) error {
		if int(p.Size) != min(len(rest), partSize) || !bytes.Equal(part, rest[:p.Size]) {
			t.Errorf("a wrong part of %d bytes before the last %d", p.Size, len(rest))
		}
		rest = rest[p.Size:]
		return nil
	})
	if _, err := w.Write(data); w.finish(err) != nil || len(rest) > 0 {
		t.Errorf("%d bytes remain: %v", len(rest), err)
	}
}

func TestUploadToAnotherBucketIsNotComplete(t *testing.T) {
	store := archivetest.New()
	err := completeInStore(t.Context(), store, &Manifest{ID: "id", Members: []Member{{Name: "a@b", Parts: []Part{{}}}}}, nil)
	if err == nil || len(store.Objects("")) > 0 {
		t.Errorf("error %v, objects %v", err, store.Objects(""))
	}
}

func TestChangedDefinitionsInvalidateCut(t *testing.T) {
	m := &member{index: 7}
	if m.whyInvalid(true, 7) != "" || m.whyInvalid(true, 8) == "" {
		t.Error("a cut must be valid up to its index, and no further")
	}
}
