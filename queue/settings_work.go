package queue

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/message"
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
}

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

// lowerPositive returns the stricter of two limits. 0 means no limit.
func lowerPositive(a, b int64) int64 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}

// workKey describes a work queue setting. Each is both a policy key and, with the prefix "x-", an
// argument.
type workKey struct {
	name     string
	requires string // a key without which this one has no meaning
	valueSpec
	description string
}

// workKeys lists the work queue settings. Operator policies may set those with numeric values.
var workKeys = []workKey{
	{"schedule-header", "", nameValue("a header name"),
		"Header that contains the time before which a message is not delivered, such as eta for Celery."},
	{"max-in-flight", "", workCountValue, "Maximum number of unacknowledged deliveries, over all consumers."},
	{"delivery-rate", "", workCountValue, "Maximum number of deliveries per period, over all consumers."},
	{"delivery-rate-period", "delivery-rate", periodValue, "Period of the delivery rate. Default: 1 second."},
	{"delivery-burst", "delivery-rate", workCountValue,
		"Number of deliveries that can be made at once after a pause. Default: those of 10 ms, at least 1."},
	{"group-by", "", selectorValue, "Part of a message that names its group: " + selector.Syntax + "."},
	{"group-mode", "group-by", workValue(valueSpec{kind: "choice", choices: []string{GroupOrdered, GroupFair}},
		"ordered or fair", isOneOf(GroupOrdered, GroupFair)),
		"Whether each group is delivered one message at a time (ordered, the default), " +
			"or groups share the consumers equally (fair)."},
	{"group-max-in-flight", "group-by", workCountValue,
		"Maximum number of unacknowledged deliveries per group, in fair mode."},
	{"group-rate", "group-by", workCountValue, "Maximum number of deliveries per group and period."},
	{"group-rate-period", "group-rate", periodValue, "Period of the group rate. Default: 1 second."},
	{"group-burst", "group-rate", workCountValue,
		"Number of deliveries that a group can get at once after a pause. Default: those of 10 ms, at least 1."},
	{"group-max-length", "group-by", workCountValue,
		"Maximum number of ready and scheduled messages per group. Further messages are rejected."},
	{"id-by", "", selectorValue,
		"Part of a message that contains the ID by which it is found and cancelled: " + selector.Syntax + "."},
	{"cancel-by-publish", "id-by", workValue(valueSpec{kind: "flag"}, "true or false", is[bool]),
		"Lets a message with the header x-cancel-id cancel the earlier messages with that ID."},
	{"history-stream", "", nameValue("the name of a stream"), "Stream that receives a copy of every finished message."},
	{TimeHistogramsKey, "", workValue(valueSpec{kind: "flag"}, "true or false", is[bool]),
		"Measures how long messages wait and how long consumers process them. A history stream also turns this on."},
}

var (
	workCountValue = rangeValue("count", "an integer", maxWorkCount)
	periodValue    = rangeValue("duration", "milliseconds", maxRatePeriod.Milliseconds())
	selectorValue  = workValue(valueSpec{kind: "text"}, selector.Syntax, func(v any) bool {
		s, _ := v.(string)
		return selector.Selector(s).Valid()
	})
)

// workValue completes spec with a check whose error lists the valid values.
func workValue(spec valueSpec, expected string, valid func(v any) bool) valueSpec {
	spec.check = func(v any, _ message.Table) string {
		if valid(v) {
			return ""
		}
		return "expected " + expected
	}
	return spec
}

func rangeValue(kind, what string, maxValue int64) valueSpec {
	return workValue(valueSpec{kind: kind, min: 1, max: maxValue}, fmt.Sprintf("%s from 1 to %d", what, maxValue),
		func(v any) bool {
			n, ok := message.Int(v)
			return ok && n >= 1 && n <= maxValue
		})
}

func nameValue(what string) valueSpec {
	return workValue(valueSpec{kind: "text"}, what+" of 1 to 255 bytes", func(v any) bool {
		s, _ := v.(string)
		return s != "" && len(s) <= selector.MaxNameLen
	})
}

// IsWorkKey reports whether a policy key is one of the WorkSettings. The corresponding argument has
// the prefix "x-".
func IsWorkKey(policyKey string) bool {
	return slices.ContainsFunc(workKeys, func(k workKey) bool { return k.name == policyKey })
}

// withWorkArguments appends the work queue settings to a list of arguments.
func withWorkArguments(all []argument) []argument {
	for _, k := range workKeys {
		all = append(all, argument{"x-" + k.name, Classic | Quorum, k.valueSpec, k.description})
	}
	return all
}

// withWorkPolicyKeys adds the work queue settings to a list of policy keys, and sorts it by name.
func withWorkPolicyKeys(all []PolicyKey) []PolicyKey {
	for _, k := range workKeys {
		all = append(all, PolicyKey{Name: k.name, Types: Classic | Quorum, Operator: k.max > 0,
			Valid:     func(v any) bool { return k.check(v, nil) == "" },
			ErrorText: "is not a valid value for " + k.name + "; " + k.check(nil, nil),
			merge:     func(*Settings, any) {}}) // mergeWork merges these keys together
	}
	slices.SortFunc(all, func(x, y PolicyKey) int { return strings.Compare(x.Name, y.Name) })
	return all
}

// workValues holds valid values of work queue settings by policy key.
type workValues map[string]any

// workArguments returns the work queue settings in a validated argument table, or nil.
func workArguments(t message.Table) (values workValues) {
	for _, f := range t {
		if key, ok := strings.CutPrefix(f.Name, "x-"); ok && IsWorkKey(key) && values[key] == nil {
			if values == nil {
				values = workValues{}
			}
			values[key] = f.Value
		}
	}
	return values
}

// workPolicy returns the valid work queue settings in a policy definition, or nil.
func workPolicy(policy map[string]any) (values workValues) {
	for i := range workKeys {
		if v, ok := policy[workKeys[i].name]; ok && workKeys[i].check(v, nil) == "" {
			if values == nil {
				values = workValues{}
			}
			values[workKeys[i].name] = v
		}
	}
	return values
}

func (v workValues) number(key string) int64 {
	n, _ := message.Int(v[key])
	return n
}

func (v workValues) text(key string) string {
	s, _ := v[key].(string)
	return s
}

// rate reads a rate. A period belongs to the count beside it, and is ignored without one.
func (v workValues) rate(prefix string) Rate {
	r := Rate{Count: v.number(prefix + "-rate"), Burst: v.number(prefix + "-burst")}
	if r.Count > 0 {
		r.Period = cmp.Or(Milliseconds(v.number(prefix+"-rate-period")), defaultRatePeriod)
	}
	return r
}

// mergeWork returns the settings of a queue with the given arguments and policy, or nil if neither
// has any. Of two limits the lower applies, and otherwise the argument.
func mergeWork(args, policy workValues) *WorkSettings {
	if args == nil && policy == nil {
		return nil
	}
	text := func(key string) string { return cmp.Or(args.text(key), policy.text(key)) }
	limit := func(key string) int64 { return lowerPositive(args.number(key), policy.number(key)) }
	return &WorkSettings{
		ScheduleHeader: selector.HeaderName(text("schedule-header")), MaxInFlight: limit("max-in-flight"),
		Rate:    args.rate("delivery").stricter(policy.rate("delivery")),
		GroupBy: selector.Selector(text("group-by")).Trim(), GroupMode: text("group-mode"),
		GroupMaxInFlight: limit("group-max-in-flight"), GroupMaxLength: limit("group-max-length"),
		GroupRate: args.rate("group").stricter(policy.rate("group")),
		IDBy:      selector.Selector(text("id-by")).Trim(), HistoryStream: text("history-stream"),
		CancelByPublish: cmp.Or(args["cancel-by-publish"], policy["cancel-by-publish"]) == true,
		TimeHistograms:  cmp.Or(args[TimeHistogramsKey], policy[TimeHistogramsKey]) == true,
	}
}

// conflict returns a key whose combination with another has no clear meaning, and the reason.
// prefix is "x-" for arguments.
func (v workValues) conflict(prefix string, expireAnywhere any) (key, why string) {
	ordered := v["group-mode"] == GroupOrdered || v["group-mode"] == nil && v["group-by"] != nil
	switch {
	case ordered && v["group-max-in-flight"] != nil:
		return prefix + "group-max-in-flight",
			"requires " + prefix + "group-mode fair, because an ordered group has one message in flight at a time"
	case v["group-by"] != nil && expireAnywhere == false:
		return prefix + "expire-anywhere",
			"cannot be false together with " + prefix + "group-by, because a queue with groups has no single head"
	}
	return "", ""
}

// checkWorkArguments returns error 406 for arguments that have no clear meaning together.
func (qn queueName) checkWorkArguments(t message.Table) error {
	values := workArguments(t)
	for i := 0; values != nil && i < len(workKeys); i++ {
		if k := &workKeys[i]; k.requires != "" && values[k.name] != nil && values[k.name] != false &&
			values[k.requires] == nil {
			return qn.errInvalidArg("x-"+k.name, "requires x-"+k.requires)
		}
	}
	anywhere, _ := t.Get("x-expire-anywhere")
	if key, why := values.conflict("x-", anywhere); key != "" {
		return qn.errInvalidArg(key, why)
	}
	return nil
}

// CheckName returns an error for a name in a new policy or argument that cannot be what its author meant. key has no
// prefix "x-". Stored values are not checked, because their queues must still open.
func CheckName(key string, v any) error {
	text, _ := v.(string)
	switch key {
	case "schedule-header", "group-by", "id-by", DedupHeaderKey:
		if text != "" && selector.HeaderName(text) == "" {
			return errors.New("has no header name")
		}
	case "history-stream", PlacementTagKey:
		if text != strings.TrimSpace(text) {
			return errors.New("must not begin or end with a space")
		}
	}
	return nil
}

// CheckNames is CheckName for the arguments of a declaration. It returns error 406.
func CheckNames(vhost, name string, t message.Table) error {
	for _, f := range t {
		if key, ok := strings.CutPrefix(f.Name, "x-"); ok {
			if err := CheckName(key, f.Value); err != nil {
				return queueName{vhost: vhost, name: name}.errInvalidArg(f.Name, err.Error())
			}
		}
	}
	return nil
}

// CheckWorkPolicy returns an error if keys of a policy definition have no clear meaning together.
// Unlike arguments, a policy may set group limits without group-by, because the queue's arguments
// can supply it.
func CheckWorkPolicy(policy map[string]any) error {
	values := workPolicy(policy)
	for _, prefix := range []string{"delivery", "group"} {
		if values[prefix+"-rate-period"] != nil && values[prefix+"-rate"] == nil {
			return errors.New(prefix + "-rate-period requires " + prefix + "-rate")
		}
	}
	if key, why := values.conflict("", policy["expire-anywhere"]); key != "" {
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
