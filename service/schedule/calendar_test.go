package schedule

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// TestCalendarAgreesWithTheLibrary matters because nodes of earlier versions run the same schedules with the library.
func TestCalendarAgreesWithTheLibrary(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	list := func(forms ...string) string {
		var parts []string
		for range 1 + random.IntN(2) {
			parts = append(parts, strings.NewReplacer("d", fmt.Sprint(1+random.IntN(31)), "w", fmt.Sprint(random.IntN(8)),
				"n", fmt.Sprint(1+random.IntN(5))).Replace(forms[random.IntN(len(forms))]))
		}
		return strings.Join(parts, ",")
	}
	compared := 0
	for range 1500 {
		text := fmt.Sprintf("%s %s %s %s %s", list("0", "*/20"), list("0", "23", "*"),
			list("*", "d", "dW", "1W", "31W", "L", "LW", "L-d", "d-31/n"), list("*", "2", "n", "12"),
			list("*", "w", "w#n", "w#L", "FRI-MON"))
		s, _, err := parseCron(text)
		if err != nil {
			continue
		}
		s.DowOrDom = (s.Dom|s.Dow)&starBit == 0 && random.IntN(2) == 0
		s.Location, s.MaxSearchYears = time.UTC, searchYears
		var tm timing
		tm.setCron(s)
		for wall, n := random.Int64N(150*365*day)-day, 0; n < 5 && wall < never; n++ {
			want := int64(never)
			if next := s.Next(time.Unix(wall-1, 0).UTC()); !next.IsZero() {
				want = next.Unix()
			}
			if got := tm.firstMatch(wall); got != want {
				t.Fatalf("%q (either: %t) from %d: %d, want %d", text, s.DowOrDom, wall, got, want)
			}
			wall, compared = want+1+random.Int64N(2)*random.Int64N(day), compared+1
		}
	}
	if compared < 4000 {
		t.Errorf("only %d times were compared", compared)
	}
}

func rareCron(repeats int) string {
	return `"cron":"0 0 29W` + strings.Repeat(",29W", repeats) + ` 2 MON#5","days":"both","timezone":"Europe/Berlin"`
}

// TestRareDatesAreCheap compares with a daily schedule, so that it does not depend on the machine.
func TestRareDatesAreCheap(t *testing.T) {
	from := millis("2027-01-01 00:00")
	cost := func(keys string) time.Duration {
		d, least := mustParse(t, keys), time.Hour
		for range 20 {
			began := time.Now()
			for range 20 {
				d.upcoming(from)
			}
			least = min(least, time.Since(began))
		}
		return least
	}
	if got := mustParse(t, rareCron(239)).next(from); got != millis("2044-02-28 23:00") {
		t.Fatal(time.UnixMilli(got).UTC())
	}
	daily, rare := cost(`"cron":"59 23 * * *","timezone":"Europe/Berlin"`), cost(rareCron(239))
	if rare > 20*max(daily, time.Millisecond) {
		t.Errorf("a rare date costs %v, and a daily one %v", rare, daily)
	}
	t.Log(daily, rare)
}

// TestRepeatedDaysKeepTheirTiming checks a stored format: a schedule whose Timing changes forgets its due runs.
func TestRepeatedDaysKeepTheirTiming(t *testing.T) {
	const want = "[1 1 1 0 4 0] [{3 29} {3 29}] [{1 5}] false Europe/Berlin"
	if got := mustParse(t, rareCron(1)).Timing; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
