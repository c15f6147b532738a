package queue

import (
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/message"
)

func TestSettingTableIsConsistent(t *testing.T) {
	for i := range settingTable {
		switch k := &settingTable[i]; {
		case settingsByName[k.name] != k:
			t.Errorf("%s has two rows", k.name)
		case k.types == 0:
			t.Errorf("%s has no queue types", k.name)
		case k.requires != "" && findArgument("x-"+k.requires) == nil:
			t.Errorf("%s requires an unknown argument", k.name)
		case k.set == nil && (k.merge != argumentWins || k.part != 0):
			t.Errorf("%s has a merge rule or a part, but sets no field", k.name)
		}
	}
}

// The broker sets Expires when an MQTT client changes the expiry of its session.
func TestPolicyMergesWithAChangedExpiry(t *testing.T) {
	a := readArguments(table("x-expires", 1000))
	a.Expires = time.Hour
	equal(t, a.WithPolicy(map[string]any{"expires": int64(60_000)}).Expires, time.Minute)
}

func TestExtensionPolicyKeysRejectBadValues(t *testing.T) {
	for key, values := range map[string][]any{
		"delayed-retry-jitter":  {int64(101), int64(-1), "1", true},
		"delayed-retry-min":     {int64(0)},
		"delayed-retry-type":    {"some", int64(1)},
		"expire-anywhere":       {int64(1), "true", nil},
		"message-deduplication": {int64(0)},
		"cache-ttl":             {int64(0), "soon"},
		"deduplication-header":  {"", true, strings.Repeat("h", 256)},
		"time-histograms":       {"true", int64(1)},
	} {
		for _, v := range values {
			if k := FindPolicyKey(key); k.Valid(v) {
				t.Errorf("%s accepts the invalid value %v", key, v)
			}
		}
	}
}

func TestZeroJitterArgumentOverridesPolicy(t *testing.T) {
	args := table("x-delayed-retry-min", int32(5), "x-delayed-retry-jitter", int32(0))
	a := readArguments(args)
	if s := a.WithPolicy(map[string]any{"delayed-retry-jitter": int64(10)}); s.Retry.Jitter != 0 {
		t.Errorf("the jitter is %d, want 0", s.Retry.Jitter)
	}
}

func TestSegmentAge(t *testing.T) {
	policy := map[string]any{"stream-max-segment-age": "10m"}
	a, err := ParseArguments("v", "n", table("x-queue-type", "stream"))
	if err != nil || a.SegmentAge != 0 || a.WithPolicy(policy).SegmentAge != 10*time.Minute {
		t.Errorf("without the argument: got %v, and %v with a policy (%v)", a.SegmentAge, a.WithPolicy(policy).SegmentAge, err)
	}
	a, err = ParseArguments("v", "n", table("x-queue-type", "stream", "x-stream-max-segment-age", "1h"))
	if got := a.WithPolicy(policy).SegmentAge; err != nil || got != time.Hour {
		t.Errorf("got %v (%v), want the argument's 1h", got, err)
	}
	for _, v := range []any{"", "5", "0s", "-1h", "1w", int64(60)} {
		if _, err := ParseArguments("v", "n", table("x-queue-type", "stream", "x-stream-max-segment-age", v)); err == nil {
			t.Errorf("the argument accepts %#v", v)
		}
		if FindPolicyKey("stream-max-segment-age").Valid(v) {
			t.Errorf("the policy key accepts %#v", v)
		}
	}
	if _, err := ParseArguments("v", "n", table("x-stream-max-segment-age", "1h")); err == nil {
		t.Error("a classic queue accepts the argument")
	}
}

func TestHeaderNamesMeanWhatTheirAuthorMeant(t *testing.T) {
	slips := map[string]any{"schedule-header": "header: eta", "group-by": "header: customer", "id-by": "header:id "}
	var args message.Table
	for key, v := range slips {
		args = append(args, message.Field{Name: "x-" + key, Value: v})
	}
	declared, err := ParseArguments("v", "n", args)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []Settings{declared.Settings, new(Arguments).WithPolicy(slips)} {
		if want := (WorkSettings{ScheduleHeader: "eta", GroupBy: "header:customer", IDBy: "header:id"}); *s.Work != want {
			t.Errorf("got %+v", *s.Work)
		}
	}
	p := message.Properties{Flags: message.FlagHeaders, Headers: table("key", "1")}
	props := p.Append(nil)
	if d := readArguments(table(dedupHeader, "header: key")).Dedup; d.key(props) == "" {
		t.Error("the message has no deduplication key")
	}
	for _, args := range []message.Table{table("x-group-by", "header: "), table("x-history-stream", "done ")} {
		if CheckNames("v", "n", args) == nil {
			t.Errorf("%v is accepted", args)
		}
	}
}
