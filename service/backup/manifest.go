package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	formatVersion = 1
	manifestName  = "cluster.json"
	storePrefix   = "backups/"

	partSize         = 16 << 20
	maxManifestBytes = 128 << 20 // enough for 20 TiB of parts
	maxMembers       = 256
)

// Manifest describes a complete backup. Its JSON is a stored format.
type Manifest struct {
	Format    int       `json:"format"`
	ID        string    `json:"id"`
	Time      time.Time `json:"time"`
	Cluster   string    `json:"cluster_name"`
	Encrypted bool      `json:"encrypted"`
	Members   []Member  `json:"members"`
	// SHA256 is the checksum of the file with an empty string in this field.
	SHA256 string `json:"sha256"`
}

// Member lists the parts of one node's backup.
type Member struct {
	Name string `json:"name"`
	// Corrupt is set if the node has copied corrupt data. The manifest is not encrypted, so it names no queue.
	Corrupt bool   `json:"corrupt,omitempty"`
	Parts   []Part `json:"parts"` // last; see fileEnd
}

// Part describes the stored bytes of a part.
type Part struct {
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

// Names returns the names of the members.
func (m *Manifest) Names() (names []string) {
	for _, member := range m.Members {
		names = append(names, member.Name)
	}
	return names
}

// Corruption returns a *CorruptError if a member has copied corrupt data, and otherwise nil.
func (m *Manifest) Corruption() error {
	var findings []string
	for _, member := range m.Members {
		if member.Corrupt {
			findings = append(findings, "node "+member.Name+" has reported it during the backup")
		}
	}
	if findings == nil {
		return nil
	}
	return &CorruptError{findings}
}

// Size returns the total size of the parts.
func (m *Manifest) Size() (n int64) {
	for _, member := range m.Members {
		n += member.size()
	}
	return n
}

func (m Member) size() (n int64) {
	for _, p := range m.Parts {
		n += p.Size
	}
	return n
}

func checksum(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func (m Manifest) encode() ([]byte, error) {
	m.SHA256 = ""
	b, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	m.SHA256 = checksum(b)
	if len(b)+len(m.SHA256) > maxManifestBytes || len(m.Members) > maxMembers {
		return nil, fmt.Errorf("a cluster backup can have %d members and 20 TiB at most; back up each node", maxMembers)
	}
	return json.Marshal(m)
}

var errCorruptManifest = errors.New("invalid backup: " + manifestName + " is corrupt; use another copy or backup")

func parseManifest(b []byte) (*Manifest, error) {
	var version struct{ Format int }
	if json.Unmarshal(b, &version) == nil && version.Format > formatVersion {
		return nil, fmt.Errorf("the backup has format %d, but this version reads formats up to %d; use a newer version",
			version.Format, formatVersion)
	}
	m := &Manifest{}
	if json.Unmarshal(b, m) != nil || m.SHA256 != checksum(bytes.Replace(b, []byte(m.SHA256), nil, 1)) ||
		m.Format != formatVersion || !m.hasValidNames() {
		return nil, errCorruptManifest
	}
	for _, member := range m.Members {
		for _, p := range member.Parts {
			if p.Size < 1 || p.Size > partSize {
				return nil, errCorruptManifest
			}
		}
	}
	return m, nil
}

func (m *Manifest) hasValidNames() bool {
	distinct := slices.Compact(slices.Sorted(slices.Values(m.Names())))
	return isID(m.ID) && len(distinct) == len(m.Members) && len(distinct) > 0 && len(distinct) <= maxMembers &&
		distinct[0] != ""
}

const plainBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

func isID(id string) bool { return id != "" && len(id) <= 64 && strings.Trim(id, plainBytes) == "" }

// partName returns a name that is valid in every store, and that no tar program extracts outside its directory.
func partName(member string, index int) string {
	name := []byte("members/")
	for i, c := range []byte(member) {
		if strings.IndexByte(plainBytes, c) >= 0 || c == '.' && i > 0 {
			name = append(name, c)
		} else {
			name = fmt.Appendf(name, "%%%02X", c)
		}
	}
	return fmt.Sprintf("%s/%06d", name, index)
}

// parsePartName accepts only the results of partName.
func parsePartName(name string) (member string, index int, ok bool) {
	member, number, _ := strings.Cut(strings.TrimPrefix(name, "members/"), "/")
	member, _ = url.PathUnescape(member)
	index, _ = strconv.Atoi(number)
	return member, index, member != "" && partName(member, index) == name
}

func objectKey(id, name string) string { return storePrefix + id + "/" + name }
