package queue

import (
	"cmp"
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"github.com/leveretmq/leveret/queue/selector"
)

// WorkSettings holds the settings of the work queue features: scheduled delivery, rate and
// concurrency limits, groups, message IDs and history. Zero values mean that a feature or limit is
// off. Settings that depend on another one, such as the group limits, have no effect without it.
type WorkSettings struct {
	ScheduleHeader   string            // schedule-header
	MaxInFlight      int64             // max-in-flight
	Rate             Rate              // delivery-rate, delivery-rate-period and delivery-burst
	GroupBy          selector.Selector // group-by
	GroupMode        string            // group-mode: "fair", or "ordered", which "" also means
	GroupMaxInFlight int64             // group-max-in-flight; applies only in fair mode
	GroupMaxLength   int64             // group-max-length
	GroupRate        Rate              // group-rate, group-rate-period and group-burst
	IDBy             selector.Selector // id-by
	CancelByPublish  bool              // cancel-by-publish
	HistoryStream    string            // history-stream
	TimeHistograms   bool              // time-histograms
	KeyBy            selector.Selector // key-by
	TaskEvents       string            // task-events
	OmitsBodies      bool              // history-bodies is "failed"
}

// The policy keys that refine a history. The previous release does not know them.
const (
	KeyByKey         = "key-by"
	TaskEventsKey    = "task-events"
	HistoryBodiesKey = "history-bodies"
)

// Rate is a limit of Count deliveries per Period. A Count of 0 means no limit.
type Rate struct {
	Count  int64
	Period time.Duration // set whenever Count is
	Burst  int64         // size of the token bucket; 0 means the default, see BucketSize
}

// Values of x-group-mode.
const (
	GroupOrdered = "ordered"
	GroupFair    = "fair"
)

const (
	maxWorkCount      = math.MaxInt32 // the highest rate, burst or limit
	maxRatePeriod     = 24 * time.Hour
	defaultRatePeriod = time.Second
	defaultBurstTime  = 10 * time.Millisecond
	maxTimerSlack     = 5 * time.Millisecond // see bucketConfig.slack
)

// BucketSize returns Burst or, by default, the deliveries of 10 ms but at least 1.
func (r Rate) BucketSize() int64 {
	if r.Burst > 0 || r.Count == 0 {
		return r.Burst
	}
	return min(max(r.Count*int64(defaultBurstTime)/int64(r.Period), 1), maxWorkCount)
}

// Slower reports whether r allows fewer deliveries than other in the long run.
func (r Rate) Slower(other Rate) bool {
	return r.Count > 0 &&
		(other.Count == 0 || r.Count*other.Period.Milliseconds() < other.Count*r.Period.Milliseconds())
}

// stricter combines two rates into the slower rate with the smaller burst.
func (r Rate) stricter(other Rate) Rate {
	both := Rate{r.Count, r.Period, lowerPositive(r.Burst, other.Burst)}
	if other.Slower(r) {
		both.Count, both.Period = other.Count, other.Period
	}
	// A default burst is a limit too. Otherwise an argument could defeat an operator's rate.
	if size := lowerPositive(r.BucketSize(), other.BucketSize()); size < both.Burst {
		both.Burst = 0
	}
	return both
}

func (r Rate) bucketConfig() (c bucketConfig) {
	if r.Count == 0 {
		return c
	}
	c.interval = (int64(r.Period) + r.Count - 1) / r.Count
	c.size = min(r.BucketSize(), int64(maxTTL*time.Millisecond)/c.interval) // keeps times from overflowing
	if r.Burst == 0 {
		c.slack = min(int64(maxTimerSlack), c.interval/2)
	}
	return c
}

// withPeriod returns r with the default period if it has none. A period is ignored without a count.
func (r Rate) withPeriod() Rate {
	if r.Count == 0 {
		return Rate{Burst: r.Burst}
	}
	return Rate{r.Count, cmp.Or(r.Period, defaultRatePeriod), r.Burst}
}

// IsWorkKey reports whether a policy key is one of the WorkSettings. The corresponding argument has
// the prefix "x-".
func IsWorkKey(policyKey string) bool {
	k := settingsByName[policyKey]
	return k != nil && k.part == workPart
}

// groupConflict returns a key whose combination with another has no clear meaning, and the reason. get returns the
// valid value of a policy key, or nil. prefix is "x-" for arguments.
func groupConflict(prefix string, get func(key string) any) (key, why string) {
	mode, hasGroups := get("group-mode"), get("group-by") != nil
	switch {
	case (mode == GroupOrdered || mode == nil && hasGroups) && get("group-max-in-flight") != nil:
		return prefix + "group-max-in-flight",
			"requires " + prefix + "group-mode fair, because an ordered group has one message in flight at a time"
	case hasGroups && get("expire-anywhere") == false:
		return prefix + "expire-anywhere",
			"cannot be false together with " + prefix + "group-by, because a queue with groups has no single head"
	}
	return "", ""
}

// CheckWorkPolicy returns an error if keys of a policy definition have no clear meaning together.
// Unlike arguments, a policy may set group limits without group-by, because the queue's arguments
// can supply it.
func CheckWorkPolicy(policy map[string]any) error {
	get := func(key string) any {
		if v := policy[key]; v != nil && FindPolicyKey(key).Valid(v) {
			return v
		}
		return nil
	}
	for _, rate := range []string{"delivery-rate", "group-rate"} {
		if get(rate+"-period") != nil && get(rate) == nil {
			return errors.New(rate + "-period requires " + rate)
		}
	}
	if get(TaskEventsKey) != nil && get(HistoryBodiesKey) == "failed" {
		return errors.New("history-bodies cannot be failed together with task-events, because a worker can " +
			"acknowledge a task before its event reports a failure, and a replay then needs the body")
	}
	if key, why := groupConflict("", get); key != "" {
		return errors.New(key + " " + why)
	}
	return nil
}

// config returns the state machine's view of the settings, or nil if they turn nothing on. s may be
// nil.
func (s *WorkSettings) config() *workConfig {
	if s == nil {
		return nil
	}
	c := workConfig{Schedule: s.ScheduleHeader != "", MaxInFlight: int(s.MaxInFlight), Rate: s.Rate.bucketConfig(),
		History: s.HistoryStream != "", Times: s.measuresTimes()}
	if s.IDBy != "" {
		c.IDs = fingerprint(string(s.IDBy))
	}
	if s.GroupBy != "" {
		mode := cmp.Or(s.GroupMode, GroupOrdered)
		c.Groups = groupConfig{Fingerprint: fingerprint(mode + " " + string(s.GroupBy)), Ordered: mode == GroupOrdered,
			MaxInFlight: int32(s.GroupMaxInFlight), MaxLength: int32(s.GroupMaxLength),
			Rate: s.GroupRate.bucketConfig(), Seed: groupSeed}
	}
	if c == (workConfig{}) {
		return nil
	}
	return &c
}

// fingerprint identifies a selector in stored records. It is never 0.
func fingerprint(text string) uint32 { return max(uint32(selector.Hash([]byte(text))), 1) }

// groupSeed is groupConfig.Seed for all queues of this process.
var groupSeed = rand.Uint64()
