package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/testkit"
)

// buildMetaFile creates a metadata file with many pages, some of them free. It returns the file's
// bytes, its entries, and its entries before the last commit.
func buildMetaFile(t *testing.T, random *rand.Rand, keys int) (b []byte, all, before string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), metaName)
	m, err := OpenMeta(path)
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		var cs []Change
		for range keys / 10 {
			key := fmt.Sprint(random.IntN(keys))
			if random.IntN(4) == 0 {
				cs = append(cs, unset(key))
			} else {
				cs = append(cs, set(key, strings.Repeat("v", random.IntN(300))))
			}
		}
		before = all
		if err := m.Commit(cs); err != nil {
			t.Fatal(err)
		}
		all = contents(t, m)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	if b, err = os.ReadFile(path); err != nil {
		t.Fatal(err)
	}
	return b, all, before
}

func formatChanges(found []Change) string {
	var parts []string
	for _, c := range found {
		parts = append(parts, fmt.Sprintf("%s=%s", c.Key, c.Value))
	}
	return strings.Join(parts, " ")
}

// readMeta reads a valid file of any size exactly as bbolt does.
func TestReadMetaMatchesBolt(t *testing.T) {
	for _, keys := range []int{0, 10, 100, 3000, testkit.Size(30_000, 10_000, 5000)} {
		b, want, _ := buildMetaFile(t, rand.New(rand.NewPCG(1, 1)), keys)
		if found, corruption := readMeta(b); corruption != "" || formatChanges(found) != want {
			t.Errorf("%d keys: %s; %d are read", keys, corruption, len(found))
		}
	}
}

// A corrupted file is either refused or usable by bbolt. Salvaged entries were really stored.
func TestCorruptMeta(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	valid, all, before := buildMetaFile(t, random, 1000)
	path := filepath.Join(t.TempDir(), metaName)
	refused, total := 0, testkit.Size(40, 20, 20)
	if os.Getenv("LEVERET_CRASH") == "all" {
		total = 1000
	}
	for n := range total {
		b := slices.Clone(valid)
		page := 4096 * random.IntN(100)
		switch n % 4 {
		case 0:
			b = b[:random.IntN(400_000)]
		case 1:
			clear(b[page:][:4096])
		case 2:
			b[page+random.IntN(64)] ^= 1 << random.IntN(8) // a page header or an element
		case 3:
			copy(b[page:], b[4096*random.IntN(100):][:4096])
		}
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		found, corruption := readMeta(b)
		for _, c := range found {
			if n%4 < 3 && !strings.Contains(all+before, fmt.Sprintf("%s=%s", c.Key, c.Value)) {
				t.Fatalf("corruption %d: key %q was never stored", n, c.Key)
			}
		}
		if corruption != "" {
			refused++
			continue
		}
		m, err := OpenMeta(path)
		if err != nil {
			t.Fatalf("corruption %d was not detected: %v", n, err)
		}
		for i := range 2 { // the second commit reuses pages that the first has freed
			if err := m.Commit([]Change{set(fmt.Sprint(i*100), strings.Repeat("n", 5000))}); err != nil {
				t.Fatalf("corruption %d was not detected: %v", n, err)
			}
		}
		contents(t, m)
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if refused < total/3 {
		t.Errorf("%d of %d corruptions were detected", refused, total)
	}
}

// A page that is in the freelist twice would be allocated twice.
func TestReadMetaDetectsDuplicateFreePage(t *testing.T) {
	b, _, _ := buildMetaFile(t, rand.New(rand.NewPCG(4, 4)), 1000)
	h := boltHeaders(b)[0]
	free := b[h.freelist*uint64(h.pageSize):]
	if count := binary.NativeEndian.Uint16(free[10:]); count < 2 {
		t.Fatalf("%d free pages", count)
	}
	copy(free[pageHeaderSize:][:8], free[pageHeaderSize+8:])
	if _, corruption := readMeta(b); !strings.Contains(corruption, "listed as free") {
		t.Errorf("corruption: %q", corruption)
	}
}

// Each salvage keeps the corrupt file under a new name, and carries over the readable entries.
func TestSalvageMeta(t *testing.T) {
	b, all, _ := buildMetaFile(t, rand.New(rand.NewPCG(3, 3)), 1000)
	dir := t.TempDir()
	path := filepath.Join(dir, metaName)
	logger := slog.New(slog.DiscardHandler)
	repair := func(found []Change) ([]Change, bool) { return found, true }
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := SalvageMeta(path, logger, repair); err != nil {
		t.Fatal(err)
	}
	if now, _ := os.ReadFile(path); !bytes.Equal(now, b) {
		t.Fatal("a valid file was changed")
	}
	header := boltHeaders(b)[0]
	header.freelist = noFreelist // otherwise free pages would count as used
	corrupt := slices.Clone(b)
	p := pageReader{boltHeader: header, b: b, used: map[uint64]bool{}}
	p.read()
	id := uint64(2)
	for ; !p.used[id] || b[id*4096+8] != leafPage || id == header.root; id++ {
	}
	clear(corrupt[id*4096:][:4096])
	for n, quarantined := range []string{metaName + ".bad", metaName + ".2.bad"} {
		if err := os.WriteFile(path, corrupt, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenMeta(path); !errors.As(err, new(*CorruptionError)) {
			t.Fatalf("a page of zeros: %v", err)
		}
		if err := SalvageMeta(path, logger, repair); err != nil {
			t.Fatal(err)
		}
		if kept, _ := os.ReadFile(filepath.Join(dir, quarantined)); !bytes.Equal(kept, corrupt) {
			t.Fatalf("corrupt file %d was not kept as %s", n, quarantined)
		}
		m, err := OpenMeta(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(strings.Fields(contents(t, m))); got < 400 || got >= len(strings.Fields(all)) {
			t.Errorf("%d of %d keys are left", got, len(strings.Fields(all)))
		}
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
