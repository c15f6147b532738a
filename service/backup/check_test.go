package backup

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

func TestManifestKeepsCorruption(t *testing.T) {
	part := []Part{{1, checksum(nil)}}
	data, err := Manifest{Format: formatVersion, ID: "id",
		Members: []Member{{Name: "a", Parts: part}, {Name: "b", Corrupt: true, Parts: part}}}.encode()
	if err != nil || !EndsFile(append(bytes.Clone(data), make([]byte, 1024)...)) {
		t.Fatalf("%s does not end a file: %v", data, err)
	}
	m, err := parseManifest(data)
	if err == nil {
		err = m.Corruption()
	}
	if !errors.As(err, new(*CorruptError)) || !strings.Contains(err.Error(), "node b ") {
		t.Error(err)
	}
}
