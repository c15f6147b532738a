package schedule

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// zonesWith returns rules of a version in which America/Vancouver has the rules of another zone.
func zonesWith(t *testing.T, version, other string) *Zones {
	dir := t.TempDir()
	data, err := fs.ReadFile(builtIn(), other)
	if err != nil || os.Mkdir(filepath.Join(dir, "America"), 0o700) != nil ||
		os.WriteFile(filepath.Join(dir, "America", "Vancouver"), data, 0o600) != nil ||
		os.WriteFile(filepath.Join(dir, "tzdata.zi"), []byte("# version "+version+"\n"), 0o600) != nil {
		t.Fatal("cannot write the rules", err)
	}
	return NewZones(dir)
}

func TestNewestRulesApply(t *testing.T) {
	winter := millis("2027-01-15 00:00")
	if z := zonesWith(t, "2025c", "UTC"); z.Version() < "2026f" || offsetAt(z.load("America/Vancouver").Location, winter) != -7*hour {
		t.Errorf("version %s has outdated rules", z.Version())
	}
	z := zonesWith(t, "2999a", "Asia/Tokyo")
	if z.Version() != "2999a" || offsetAt(z.load("america/vancouver").Location, winter) != 9*hour || z.load("US/Eastern") == nil {
		t.Errorf("version %s does not have the newer rules and the built-in names", z.Version())
	}
	for _, f := range builtIn().File {
		if (z.load(f.Name) == nil) != (f.Name == "tzdata.zi") {
			t.Errorf("unexpected file %s", f.Name)
		}
	}
}

// The leader changes after each run, between rules with and without daylight saving time.
func TestEachRunOnceWithAlternatingRules(t *testing.T) {
	for _, text := range []string{"0 9 * * *", "0 9,10 * * *", "*/30 8-11 * * *", "30 23,0 * * *", "30 1 * * *"} {
		var nodes [2]*definition
		for i, zone := range []string{"America/Los_Angeles", "America/Phoenix"} {
			nodes[i] = mustParse(t, cronKey(text)+`,"timezone":"`+zone+`"`)
		}
		wall := mustParse(t, cronKey(text))
		r := indexedRow{row: row{Cursor: millis("2027-01-01 21:00")}, offset: -7 * hour, hasOffset: true}
		for n := range 4000 {
			d := nodes[n%3%2]
			want := wall.next(r.Cursor + r.offset*1000)
			r.Cursor = d.next(r.cursorIn(d, 0))
			if r.offset = offsetAt(d.zone.Location, r.Cursor); r.Cursor+r.offset*1000 != want {
				t.Fatalf("%s: run %d is at %d on the wall clock, want %d", text, n, r.Cursor+r.offset*1000, want)
			}
		}
	}
}

func TestRowWithoutOffsetHasTheFormerRules(t *testing.T) {
	z := zonesWith(t, "2999a", "America/Phoenix")
	d := mustParse(t, `"cron":"0 9 * * *"`)
	d.zone = z.load("America/Vancouver")
	d.zone.former = func() *time.Location { return z.load("America/Los_Angeles").Location }
	r := indexedRow{row: row{Cursor: millis("2027-01-15 17:00")}}
	if got := r.cursorIn(d, 0); got != millis("2027-01-15 16:00") {
		t.Error(time.UnixMilli(got).UTC())
	}
}
