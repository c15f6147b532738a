package schedule

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// refusal returns the text with which a new schedule is refused, or "".
func refusal(keys string) string {
	d, err := parseValue(`{"queue":"q",` + keys + `}`)
	if err != nil {
		return err.Error()
	} else if len(d.Doubts) > 0 {
		return d.Doubts[0].Text
	}
	return ""
}

func cronKey(text string) string { return fmt.Sprintf(`"cron":%q`, text) }

func TestOtherSpellings(t *testing.T) {
	for other, plain := range map[string]string{"@midnight": "0 0 * * *", "@annually": "0 0 1 1 *", "@Daily": "0 0 * * *",
		"0 9 * * tues,THURS": "0 9 * * 2,4", "0 9 1 Sept *": "0 9 1 9 *", "0-59/60 3 * * *": "0 3 * * *",
		"0 9-17/12 * * *": "0 9 * * *", "0 22-2/5 * * *": "0 22 * * *", "30/45,1 3 * * *": "1,30 3 * * *",
		"0 9 * * 1-5/10": "0 9 * * 1", "0 0 * * 5L": "0 0 * * FRI#L", "0 0 0 ? * fril": "0 0 * * FRI#L",
		"0 9 * * tues/5": "0 9 * * 2,0",
	} {
		got, want := mustParse(t, cronKey(other)), mustParse(t, cronKey(plain))
		if got.Timing != want.Timing || got.NewSpelling != other || want.NewSpelling != "" || got.Doubts != nil {
			t.Errorf("%s is %+v, want %+v", other, got.CheckedSchedule, want.CheckedSchedule)
		}
	}
	got, want := mustParse(t, `"cron":"@daily","timezone":"utc"`), mustParse(t, `"cron":"@daily"`)
	if got.Timing != want.Timing || got.NewSpelling != "utc" {
		t.Errorf("%+v", got.CheckedSchedule)
	}
}

func TestNearMissesAreRefused(t *testing.T) {
	for text, cause := range map[string]string{"0 9, 17 * * *": `write "0 9,17 * * *"`, "0 9 ,17 * * *": "write",
		"0 9, 12, 17 * * *": `write "0 9,12,17 * * *"`, "0 9 - 17 * * *": `write "0 9-17 * * *"`,
		"0 9, * * *": "empty element", "0 9,,17 * * *": "empty element", "*-5 * * * *": "first value",
		"0 12 * * ? *": "EventBridge", "0 12 ? * MON *": "EventBridge", "? 12 * * *": "field minute",
		"0 0 12 ? * 2-6": "Quartz", "0 0 12 ? * 6L": "Quartz", "0 0 12 ? * 6#3": "Quartz",
		"*/120 * * * *": "key every", "0-59/90 * * * *": "key every", "0 0/48 * * *": "key every", "@every 1h": "key every",
		"0 0 12 * * ? 2027": "no year", "0 0 */2 * 3": "cron uses both", "0 0 2 * 3": "cron uses either",
		"0 12 * * ?": "", "0 0 12 ? * MON#2": "", "0 0 12 ? * 0-4": "", "0 0 12 * * 2": "", "0 12 ? * MON": "",
		"0 12 ? * 2-6": "EventBridge", "0 12 ? * 6#3": "EventBridge",
		" 0  12\t* * * ": "",
	} {
		if got := refusal(cronKey(text)); !strings.Contains(got, cause) || cause == "" && got != "" {
			t.Errorf("%s: %q, want %q", text, got, cause)
		}
	}
	for _, keys := range []string{`"celery":{"task":"app.report "}`, `"properties":{"reply_to":" r"}`,
		`"properties":{"headers":{"a ":1}}`, `"properties":{"priority":null}`,
		`"properties":{"headers":{"a":12345678901234567890123}}`} {
		if refusal(`"every":"1s",`+keys) == "" {
			t.Errorf("%s is accepted", keys)
		}
	}
}

// A space beside an operator never makes another schedule. One inside a number can: 1 5 * * * * has six valid fields.
func TestStraySpaceKeepsTheTimesOrIsRefused(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 500 {
		words := make([]string, 5)
		for i := range words {
			words[i] = []string{"*", "*", "3", "1,5", "2-4", "*/2", "1-5/2", "1,2-3"}[random.IntN(8)]
		}
		text := strings.Join(words, " ")
		at := random.IntN(len(text) + 1)
		spaced := cronKey(text[:at]+" "+text[at:]) + `,"days":"both"`
		if refusal(spaced) == "" && mustParse(t, spaced).Timing != mustParse(t, cronKey(text)+`,"days":"both"`).Timing {
			t.Errorf("%s differs from %s", spaced, text)
		}
	}
}

// Nodes of the earlier version run such a schedule at these times, and so must this one.
func TestDoubtedExpressionKeepsItsTimes(t *testing.T) {
	for text, same := range map[string]string{"0 9, 17 * * *": "9 17 * * *", "0 12 * * ? *": "12 * * * *"} {
		from := millis("2027-01-01 00:00")
		d := mustParse(t, cronKey(text))
		if !slices.Equal(d.upcoming(from), mustParse(t, cronKey(same)).upcoming(from)) {
			t.Errorf("%s does not run as %s", text, same)
		}
	}
}
