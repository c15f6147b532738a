package schedule

import (
	"archive/zip"
	_ "embed" // for builtInZones
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/internal/lazyregexp"
)

// builtInZones is the IANA Time Zone Database, as written by update-zones.sh. Go's copy is as old as the compiler.
//
//go:embed zones.zip
var builtInZones string

var builtIn = sync.OnceValue(func() *zip.Reader {
	r, err := zip.NewReader(strings.NewReader(builtInZones), int64(len(builtInZones)))
	if err != nil {
		panic(err)
	}
	return r
})

// Zones is the time zone rules of a node: the newest of the built-in rules, the system's and those in a directory.
// It reads nothing before its first use, and is safe for concurrent use.
type Zones struct {
	newest func() (files fs.FS, version string)
	loaded sync.Map // of *zone by name, because each takes several kilobytes
}

// zone is the rules of one time zone.
type zone struct {
	*time.Location
	// former returns the rules that a node before cluster version 8 has on this machine.
	former func() *time.Location
}

// NewZones returns the rules of a node. dir may be empty.
func NewZones(dir string) *Zones {
	return &Zones{newest: sync.OnceValues(func() (fs.FS, string) {
		newest, version := fs.FS(builtIn()), versionOf(builtIn())
		for _, files := range []fs.FS{os.DirFS(dir), os.DirFS("/usr/share/zoneinfo")} {
			if v := versionOf(files); v > version {
				newest, version = files, v
			}
		}
		return newest, version
	})}
}

var zoneVersion = lazyregexp.New(`^(?:# version )?(\d{4}[a-z]+)`)

// versionOf returns the version of a directory of zone files, or "".
func versionOf(files fs.FS) string {
	for _, name := range []string{"tzdata.zi", "+VERSION"} { // on Linux and on macOS
		text, _ := fs.ReadFile(files, name) // a directory without the file has no version
		if match := zoneVersion().FindSubmatch(text); match != nil {
			return string(match[1])
		}
	}
	return ""
}

// Version returns the version of the rules, such as 2026f.
func (z *Zones) Version() string {
	_, version := z.newest()
	return version
}

// zoneName excludes the files that differ between machines, such as localtime, and other paths to one file.
var zoneName = lazyregexp.New(`^[A-Z][\w+-]*(/[A-Z][\w+-]*)*$`)

// load returns the zone of a name in any case, or nil.
func (z *Zones) load(name string) *zone {
	if found, ok := z.loaded.Load(name); ok {
		return found.(*zone)
	}
	for _, f := range builtIn().File {
		if strings.EqualFold(f.Name, name) {
			name = f.Name
		}
	}
	if name == "Local" || !zoneName().MatchString(name) {
		return nil
	}
	rules, err := z.read(name)
	if err != nil {
		return nil
	}
	found, _ := z.loaded.LoadOrStore(name, &zone{rules, sync.OnceValue(func() *time.Location {
		if former, err := time.LoadLocation(name); err == nil {
			return former
		}
		return rules
	})})
	return found.(*zone)
}

func (z *Zones) read(name string) (*time.Location, error) {
	newest, _ := z.newest()
	for _, files := range []fs.FS{newest, builtIn()} { // some systems omit old names
		data, _ := fs.ReadFile(files, name) // no data is no zone
		if rules, err := time.LoadLocationFromTZData(name, data); err == nil {
			return rules, nil
		}
	}
	return time.LoadLocation(name)
}

// offsetAt returns a zone's offset from UTC, in seconds, at a time in milliseconds.
func offsetAt(rules *time.Location, at int64) int64 {
	_, offset := time.UnixMilli(at).In(rules).Zone()
	return int64(offset)
}

// sameWallClock takes a time, and the offset that other rules have then. It returns the first time at which a clock
// that follows rules has reached the reading of the other clock.
func sameWallClock(rules *time.Location, at, offset int64) int64 {
	if offsetAt(rules, at) == offset {
		return at
	}
	wall := at/1000 + offset
	p := periodAt(rules, wall-day)
	for wall-p.offset >= p.end {
		p = periodAt(rules, p.end)
	}
	return max(wall-p.offset, p.start) * 1000
}
