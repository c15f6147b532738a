package units

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestSizesWithFractionsAndSpaces(t *testing.T) {
	for text, want := range map[string]int64{"1.5GB": 1.5e9, "1.5 Gi": 3 << 29, "10 MB": 1e7, "0.1k": 0, "1,5GB": 0,
		"1 000MB": 0, "1.5": 0, "1  MB": 0, "1 ": 0, "1.2.3MB": 0, "1.500MB": 0, "0.125MB": 125000} {
		if got, err := Bytes.Parse(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%s: %d, %v; want %d", text, got, err, want)
		}
	}
}

func TestTimes(t *testing.T) {
	now := time.Date(2027, 6, 1, 10, 0, 0, 0, time.UTC)
	for text := range strings.SplitSeq("2027-06-01T09:00:00Z|2027-06-01 09:00|2027-06-01 09:00:00 UTC|2027-06-01T11:00:00+0200|1811840400000|1h|-1h|PT1H", "|") {
		if got, err := ParsePastTime(text, now); got != now.Add(-time.Hour).UnixMilli() || err != nil {
			t.Errorf("%s: got %d, %v", text, got, err)
		}
	}
	for text, want := range map[string]int64{"now": now.UnixMilli(), "+1s": now.UnixMilli() + 1000, "0": 0,
		"2027-06-02": now.Add(14 * time.Hour).UnixMilli()} {
		if got, err := ParseFutureTime(text, now); got != want || err != nil {
			t.Errorf("%s: got %d, %v; want %d", text, got, err, want)
		}
	}
	for want, texts := range map[error]string{
		errTimeRange: "1|1811840400|1811840400000000|1811840400000000000|99999999999999999999999|20270601|0027-06-01|99y",
		errTime:      "| |+1h|-1|1811840400.5|yesterday|2027-02-30|2027-06-01T11:00:00 02:00|2027-06-01 9:00|01.06.2027",
		errMonths:    "5M",
	} {
		for text := range strings.SplitSeq(texts, "|") {
			if got, err := ParsePastTime(text, now); err != want {
				t.Errorf("%q: got %d, %v; want %v", text, got, err, want)
			}
		}
	}
}

// TestSizeUnits uses the results of RabbitMQ 3.10.8, except for the unit T.
func TestSizeUnits(t *testing.T) {
	for text, want := range map[string]int64{
		"12": 12, "1k": 1024, "1K": 1024, "1kB": 1000, "1KB": 1000, "1kb": 1000, "1kib": 1024, "1KIB": 1024, "1KiB": 1024,
		"1M": 1 << 20, "1m": 1 << 20, "1MB": 1e6, "1mb": 1e6, "1MiB": 1 << 20, "1GB": 1e9, "1GiB": 1 << 30, "1g": 1 << 30, "2TB": 2e12,
	} {
		if got, err := Bytes.Parse(text); err != nil || got != want {
			t.Errorf("%s: %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "k", " 12", "12b", "-1", "1ib", "1i", "1XB", "1kbb",
		"99999999999999999999", "9999999999G", "1mk"} {
		if n, err := Bytes.Parse(text); err == nil {
			t.Errorf("%q is parsed as %d, want an error", text, n)
		}
	}
}

func TestParseAge(t *testing.T) {
	for s, want := range map[string]time.Duration{"1s": time.Second, "2m": 2 * time.Minute, "3h": 3 * time.Hour,
		"4D": 4 * day, "1M": 30 * day,
		"2Y": 730 * day, "01h": time.Hour, "99999999999999Y": MaxAge, "9999999999999999999999s": MaxAge,
		"0s": 0, "": 0, "s": 0, "5": 0, "-1s": 0, "1x": 0, "1 s": 0, "+1s": 0} {
		if d, ok := ParseAge(s); d != want || ok != (want > 0) {
			t.Errorf("%q: %v, %v", s, d, ok)
		}
	}
}

func TestDurations(t *testing.T) {
	for want, texts := range map[int64]string{
		604800:  "604800 7d 7D 1w P7D P1W P7DT 168h 6d24H 0.5f",
		5400:    "1h30m 1.5h 90m 090m PT1H30M PT1.5H 5400000ms",
		2592060: "P1MT1M",
		31536e6: "1000y P1000Y",
		0:       "0 0s PT0S",
	} {
		for text := range strings.FieldsSeq(texts) {
			if got, err := Seconds.Parse(text); got != want || err != nil {
				t.Errorf("%s: got %d, %v; want %d", text, got, err, want)
			}
		}
	}
	for want, texts := range map[string]string{
		"or a duration": "|s|.s|-1s|1 0s|1s |1 m s|1h30|1.5|1..5s|1,5h|1e3s|P|PT|P1H|PT1D|P1D30M|PT1S1H|P1D1D|1MS|1MB|" + strings.Repeat("1s", 60),
		"ambiguous":     "5M|1h30M",
		"whole number":  "500ms|1.5s|0.1ns",
		"too large":     "293000000000y|200000000000y200000000000y|P1DT9223372036854775807S|99999999999999999999|99999999999999999999s",
	} {
		for text := range strings.SplitSeq(texts, "|") {
			if got, err := Seconds.Parse(text); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%q: got %d, %v; want an error with %q", text, got, err, want)
			}
		}
	}
}

func TestDurationsWithSpaces(t *testing.T) {
	for _, text := range []string{"90 m", "1h 30m", "1 h 30 m"} {
		if d, err := ParseDuration(text); d != 90*time.Minute {
			t.Errorf("%s: got %v, %v", text, d, err)
		}
	}
}

func TestParseDurationDoesNotOverflow(t *testing.T) {
	for _, text := range []string{"293y", "200y200y", "P200YT999999H"} {
		if d, err := ParseDuration(text); err != errTooLarge {
			t.Errorf("%s: got %v, %v", text, d, err)
		}
	}
}

func TestNormalizeAge(t *testing.T) {
	for text, want := range map[string]string{"7d": "7D", "P1W": "7D", "24h": "24h", "1M": "1M", "1m": "1m",
		"1h30m": "90m", "PT90S": "90s", "5": "", "0d": "", "1500ms": "", "1h30M": "", "999y": "364635D"} {
		if got, ok := NormalizeAge(text); ok != (want != "") || ok && got != want {
			t.Errorf("%s: got %s, %t; want %q", text, got, ok, want)
		}
	}
}
