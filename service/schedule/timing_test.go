package schedule

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
)

var testZones = NewZones("")

func parseValue(value string) (*definition, error) {
	name := meta.ParameterName{VHost: "/", Name: "s"}
	return parse(meta.Parameter{ParameterName: name, Value: []byte(value)}, testZones)
}

func mustParse(t *testing.T, keys string) *definition {
	t.Helper()
	d, err := parseValue(`{"queue":"q",` + keys + `}`)
	if err != nil {
		t.Fatal(keys, err)
	}
	return d
}

func millis(text string) int64 {
	at, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		panic(err)
	}
	return at.UnixMilli()
}

func TestUpcoming(t *testing.T) {
	for _, c := range []struct{ keys, from, want string }{
		{`"every":"7h"`, "1970-01-01 07:00", "1970-01-01 14:00, 1970-01-01 21:00, 1970-01-02 04:00"},
		{`"cron":"@weekly"`, "2027-01-01 00:00", "2027-01-03 00:00, 2027-01-10 00:00"},
		{`"cron":"0 0 13 * FRI","days":"both"`, "2027-01-01 00:00", "2027-08-13 00:00, 2028-10-13 00:00"},
		{`"cron":"0 0 13 * FRI","days":"either"`, "2027-01-01 00:00", "2027-01-08 00:00, 2027-01-13 00:00"},
		{`"cron":"0 0 29 2 MON","days":"both"`, "2072-03-01 00:00", "2112-02-29 00:00"},
		{`"cron":"0 0 L * *"`, "2028-02-01 00:00", "2028-02-29 00:00, 2028-03-31 00:00"},
		{`"cron":"0 0 * * 7"`, "2027-01-01 00:00", "2027-01-03 00:00"},
		{`"cron":"0 12 * * *","timezone":"Europe/Berlin"`, "2040-12-30 12:00", "2040-12-31 11:00, 2041-01-01 11:00"},
		{`"cron":"*/60 */24 * * *"`, "2027-01-01 00:00", "2027-01-02 00:00, 2027-01-03 00:00"},
		{`"cron":"0 0 * March monday-tuesday"`, "2027-01-01 00:00", "2027-03-01 00:00, 2027-03-02 00:00"},
		// Samoa had no 30 December 2011.
		{`"cron":"0 12 * * *","timezone":"Pacific/Apia"`, "2011-12-30 00:00", "2011-12-30 10:00, 2011-12-30 22:00"},
	} {
		var got []string
		for _, at := range mustParse(t, c.keys).upcoming(millis(c.from)) {
			got = append(got, time.UnixMilli(at).UTC().Format("2006-01-02 15:04"))
		}
		if len(got) != 5 || !strings.HasPrefix(strings.Join(got, ", "), c.want) {
			t.Errorf("%s: %v, want %s", c.keys, got, c.want)
		}
	}
}

// modelRuns watches a wall clock second by second. With restricted hours, a run is due when the highest reading so far
// passes a matching time.
func modelRuns(d *definition, after, until int64) (runs []int64) {
	matches := func(wall int64) bool {
		return d.spec.Second>>(wall%60)&(d.spec.Minute>>(wall/60%60))&(d.spec.Hour>>(wall/hour%24))&1 == 1
	}
	wallAt := func(t int64) int64 {
		_, offset := time.Unix(t, 0).In(d.zone.Location).Zone()
		return t + int64(offset)
	}
	first := after/1000 - 2*hour
	for t, highest := first, wallAt(first); t <= until/1000; t++ {
		wall, due := wallAt(t), false
		for ; highest < wall; highest++ {
			due = due || matches(highest+1)
		}
		if countBits(d.spec.Hour) == 24 {
			due = matches(wall)
		}
		if due && t*1000 > after {
			runs = append(runs, t*1000)
		}
	}
	return runs
}

func TestTimingFollowsTheModel(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	for range 60 {
		keys := fmt.Sprintf(`"cron":"%s %s %s * * *","timezone":%q`, pick("0", "*/20", "59"),
			pick("*", "0", "0,30", "*/7", "45"), pick("*", "*", "2", "0", "23", "1-3", "*/2"),
			pick("Europe/Berlin", "Australia/Lord_Howe", "America/Santiago"))
		d := mustParse(t, keys)
		change := periodAt(d.zone.Location, millis(pick("2024-02-01 00:00", "2024-07-01 00:00"))/1000).end * 1000
		after, until := change-random.Int64N(2*day*1000), change+random.Int64N(2*day*1000)
		want := modelRuns(d, after, until)
		var got []int64
		for at := d.next(after); at <= until; at = d.next(at) {
			got = append(got, at)
		}
		if n, _ := d.skip(after, until, never); !slices.Equal(got, want) || int(n) != len(want) {
			t.Fatalf("%s in (%d, %d]: next finds %d runs and skip %d, want %d", keys, after, until, len(got), n, len(want))
		}
		for range min(len(want), 10) {
			limit := random.Int64N(int64(len(want)))
			if n, cursor := d.skip(after, until, limit); n != limit || d.next(cursor) != want[limit] {
				t.Fatalf("%s after %d: skipping %d runs passes %d, up to %d", keys, after, limit, n, cursor)
			}
		}
	}
}

func TestDropMissed(t *testing.T) {
	start := millis("2027-01-01 00:00")
	for _, c := range []struct {
		keys                    string
		outage, planned, missed int64 // seconds after start
	}{
		{`"every":"10s"`, 9, 0, 0},
		{`"every":"10s"`, 10, 10, 0},
		{`"every":"10s"`, 59, 50, 4},
		{`"every":"10s","missed":"all"`, 59, 10, 0},
		{`"every":"10s","missed":"all","catch-up-window":"29s"`, 59, 30, 2},
		{`"every":"1s","missed":"all"`, 1500, 501, 500},
		{`"cron":"@hourly","catch-up-window":"10s"`, 2*hour + 11, 0, 2},
		{`"cron":"* * * * * *","timezone":"Europe/Berlin"`, 3650 * day, 3650 * day, 3650*day - 1},
	} {
		r := row{Cursor: start}
		planned := mustParse(t, c.keys).dropMissed(&r, start+c.outage*1000)
		if got := max(planned-start, 0) / 1000; got != c.planned || r.Missed != c.missed {
			t.Errorf("%s after %d s: run %d and %d missed, want %d and %d", c.keys, c.outage, got, r.Missed, c.planned, c.missed)
		}
	}
}
