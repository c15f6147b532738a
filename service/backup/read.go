package backup

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"unicode/utf16"
	"unicode/utf8"

	"filippo.io/age"

	"github.com/leveretmq/leveret/internal/bom"
)

// Reader reads a cluster backup once.
type Reader struct {
	// Manifest has no parts before Read if the backup comes from a pipe.
	Manifest   *Manifest
	identities []age.Identity
	// walk visits the parts of the given members, and completes the Manifest.
	walk func(members []string, visit func(member string, index int, part io.Reader) error) error
}

// AddIdentities reads a file with private keys of age.
func (r *Reader) AddIdentities(file io.Reader) error {
	data, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	more, err := age.ParseIdentities(strings.NewReader(keyLines(data)))
	if err != nil { // it can quote the file
		return errors.New("it is not a file with private keys, as age-keygen writes it")
	}
	r.identities = append(r.identities, more...)
	return nil
}

// keyLines undoes what editors and PowerShell's > do to a file of keys: UTF-16, a byte order mark, and spaces around
// a line.
func keyLines(data []byte) string {
	text := string(data)
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) >= 2 && (order.Uint16(data) == 0xfeff || order.Uint16(data) < utf8.RuneSelf) {
			units := make([]uint16, len(data)/2)
			for i := range units {
				units[i] = order.Uint16(data[2*i:])
			}
			text = string(utf16.Decode(units))
		}
	}
	lines := strings.Split(bom.Trim(text), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	return strings.Join(lines, "\n")
}

// Locked reports whether the backup is encrypted and r has no identity. Read then supplies the encrypted bytes.
func (r *Reader) Locked() bool { return r.Manifest.Encrypted && len(r.identities) == 0 }

// Read calls consume with the ordinary backup of each given member, concurrently. That backup returns io.EOF only after
// all checksums are verified. The total for progress is 0 if it is unknown.
func (r *Reader) Read(members []string, progress Progress, consume func(backup io.Reader) error) error {
	var consuming sync.WaitGroup
	var read, total int64
	streams := map[string]*memberStream{}
	for _, name := range members {
		from, to := io.Pipe()
		s := &memberStream{pipe: to}
		streams[name], total = s, total+r.Manifest.member(name).size()
		consuming.Go(func() {
			if s.err = r.decrypt(from, consume); s.err == nil {
				_, s.err = io.Copy(io.Discard, from)
			}
			if s.err != nil {
				s.err = fmt.Errorf("member %s: %w", name, s.err)
			}
			from.CloseWithError(s.err)
		})
	}
	buffer := make([]byte, copyBufferBytes)
	err := r.walk(members, func(name string, index int, part io.Reader) error {
		s := streams[name]
		if index != len(s.parts) {
			return invalidPart(name, len(s.parts), "is missing or out of order")
		}
		sum := sha256.New()
		n, err := io.CopyBuffer(io.MultiWriter(sum, s), part, buffer)
		if err != nil {
			return err
		}
		s.parts = append(s.parts, Part{n, hex.EncodeToString(sum.Sum(nil))})
		if want := r.Manifest.member(name).Parts; index < len(want) && want[index] != s.parts[index] {
			return invalidPart(name, index, wrongChecksum)
		}
		read += n
		return cmp.Or(s.refused, progress(read, total))
	})
	for _, name := range members {
		err = cmp.Or(err, r.Manifest.member(name).check(streams[name].parts))
	}
	for _, s := range streams {
		s.pipe.CloseWithError(err)
	}
	consuming.Wait()
	for _, name := range members {
		err = cmp.Or(err, streams[name].err)
	}
	return err
}

// memberStream passes the parts of a member to their consumer.
type memberStream struct {
	pipe    *io.PipeWriter
	parts   []Part
	refused error // the consumer's error, as the pipe has reported it
	err     error // the same, which the consumer's goroutine owns until it ends
}

// Write hides the consumer's error until the end of the part, whose checksum may show the real cause.
func (s *memberStream) Write(p []byte) (int, error) {
	_, s.refused = s.pipe.Write(p)
	return len(p), nil
}

const wrongChecksum = "is corrupt: its checksum or size differs from " + manifestName

func invalidPart(member string, index int, fault string) error {
	return fmt.Errorf("invalid backup: %s %s; use another copy or backup", partName(member, index), fault)
}

// check compares the parts that were read with those of the manifest.
func (m Member) check(got []Part) error {
	for i, p := range got {
		if i >= len(m.Parts) || p != m.Parts[i] {
			return invalidPart(m.Name, i, wrongChecksum)
		}
	}
	if len(got) < max(1, len(m.Parts)) {
		return invalidPart(m.Name, len(got), "is missing")
	}
	return nil
}

func (m *Manifest) member(name string) Member {
	if i := slices.Index(m.Names(), name); i >= 0 {
		return m.Members[i]
	}
	return Member{Name: name}
}

func (r *Reader) decrypt(from io.Reader, consume func(io.Reader) error) error {
	if !r.Manifest.Encrypted || r.Locked() {
		return consume(from)
	}
	plain, err := age.Decrypt(from, r.identities...)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		return errors.New("the identity does not decrypt this backup; use the private key of one of its recipients")
	} else if err != nil {
		return fmt.Errorf("invalid backup: %w", err)
	}
	return consume(io.MultiReader(plain, from)) // only the end of from says that the checksums are right
}
