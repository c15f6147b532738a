package schedule

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/units"
)

const (
	maxValueBytes = 64 << 10
	maxNameBytes  = 255
	// maxCatchUp is how many of the due runs "missed": "all" publishes.
	maxCatchUp    = 1000
	defaultWindow = 24 * time.Hour
	minWindow     = 10 * time.Second

	nameHeader = "x-schedule"
	timeHeader = "x-schedule-time"
)

// definition is a valid value of a schedule's parameter. It is immutable.
type definition struct {
	vhost, name string
	timing
	broker.CheckedSchedule       // without Next
	keep                   int64 // how many of the due runs are published
	window                 int64
	skips                  bool // overlap is skip
	paused                 bool

	exchange, key string   // a queue is a key of the default exchange
	extraKeys     []string // in the headers CC and BCC
	properties    message.Properties
	body          []byte
	task          string // of the Celery preset, or ""
}

// Check validates a schedule; it implements broker.Options.CheckSchedule.
func (z *Zones) Check(p meta.Parameter, now time.Time) (broker.CheckedSchedule, error) {
	d, err := parse(p, z)
	if err != nil {
		return broker.CheckedSchedule{}, err
	}
	checked := d.CheckedSchedule
	if !d.paused {
		checked.Next = d.upcoming(now.UnixMilli())
	}
	return checked, nil
}

func invalidf(format string, args ...any) error {
	return &broker.Error{Kind: broker.Invalid, Text: "invalid schedule: " + fmt.Sprintf(format, args...)}
}

// object reads the members of a JSON object, and keeps the first error of all objects of a value.
type object struct {
	members map[string]json.RawMessage
	prefix  string // of its keys in errors
	err     *error
}

func (o object) fail(key, format string, args ...any) {
	*o.err = cmp.Or(*o.err, invalidf("%s%s: %s", o.prefix, key, fmt.Sprintf(format, args...)))
}

func (o object) has(key string) bool { return o.members[key] != nil }

// read decodes a member, unless it is absent.
func (o object) read(key, expected string, into any) {
	if raw := o.members[key]; raw != nil && (string(raw) == "null" || json.Unmarshal(raw, into) != nil) {
		o.fail(key, "expected %s", expected)
	}
}

func (o object) text(key string) (s string) {
	o.read(key, "a string", &s)
	return s
}

func (o object) name(key string) string {
	s := o.text(key)
	if len(s) > maxNameBytes {
		o.fail(key, "expected at most %d bytes", maxNameBytes)
	}
	return s
}

// chooses reports whether a member has the second of its two values.
func (o object) chooses(key, standard, other string) bool {
	s := o.text(key)
	if o.has(key) && s != standard && s != other {
		o.fail(key, "expected %s or %s", standard, other)
	}
	return s == other
}

func (o object) duration(key string, least time.Duration) time.Duration {
	var text string
	o.read(key, `a string with a unit, such as "300s"`, &text)
	d, err := units.ParseDuration(text)
	if err != nil || d < least || d%time.Second != 0 {
		o.fail(key, "expected a duration of whole seconds from %v, such as 90s, 15m or 1h30m", least)
		return least
	}
	return d
}

func (o object) object(key string) object {
	inner := object{prefix: key + ".", err: o.err}
	o.read(key, "an object", &inner.members)
	return inner
}

func (o object) allow(keys ...string) {
	for _, key := range slices.Sorted(maps.Keys(o.members)) {
		if !slices.Contains(keys, key) {
			o.fail(fmt.Sprintf("%.64q", key), "unknown key; the keys are %s", strings.Join(keys, ", "))
			return
		}
	}
}

func (o object) refuse(why string, keys ...string) {
	if i := slices.IndexFunc(keys, o.has); i >= 0 {
		o.fail(keys[i], "%s", why)
	}
}

// parse validates a schedule. The error is a *broker.Error that names the key.
func parse(p meta.Parameter, zones *Zones) (_ *definition, err error) {
	o := object{err: &err}
	if len(p.Value) > maxValueBytes {
		return nil, invalidf("value: it has %d bytes, and the limit is %d; shorten the payload or the arguments",
			len(p.Value), maxValueBytes)
	}
	if json.Unmarshal(p.Value, &o.members) != nil {
		return nil, invalidf(`value: expected an object, such as {"every": "1h", "queue": "tasks", "payload": "text"}`)
	}
	o.allow("cron", "every", "timezone", "days", "queue", "exchange", "routing-key", "payload", "payload-encoding",
		"properties", "celery", "missed", "catch-up-window", "overlap", "paused")
	d := &definition{vhost: p.VHost, name: p.Name, keep: 1, window: defaultWindow.Milliseconds()}
	d.readTiming(o, zones)
	d.readTarget(o)
	d.readProperties(o, d.readBody(o))
	if o.chooses("missed", "latest", "all") {
		d.keep = maxCatchUp
	}
	if o.has("catch-up-window") {
		d.window = o.duration("catch-up-window", minWindow).Milliseconds()
	}
	if d.skips = o.chooses("overlap", "allow", "skip"); d.skips && !o.has("queue") {
		o.fail("overlap", "skip needs the key queue, because the broker looks for the previous run there")
	}
	if o.read("paused", "true or false", &d.paused); d.paused {
		d.Timing = "paused"
	}
	if err != nil {
		return nil, err
	}
	d.doubtMessage(o)
	return d, nil
}

// doubtMessage notes the slips with which a message would miss its queue or its task, or get other properties.
func (d *definition) doubtMessage(o object) {
	check := func(key, name, target string) {
		if strings.TrimSpace(name) != name {
			d.Doubts = append(d.Doubts, broker.ScheduleDoubt{Value: name, Target: target,
				Text: fmt.Sprintf("%s: %q begins or ends with white space; remove it", key, name)})
		}
	}
	check("queue", o.text("queue"), d.key)
	check("exchange", d.exchange, d.exchange)
	check("routing-key", o.text("routing-key"), d.key)
	check("celery.task", d.task, "")
	// Doubts are shown to users from whom the headers are hidden.
	note := func(text string) { d.Doubts = append(d.Doubts, broker.ScheduleDoubt{Text: "properties." + text}) }
	isSpaced := func(h message.Field) bool { return strings.TrimSpace(h.Name) != h.Name }
	if slices.ContainsFunc(d.properties.Headers, isSpaced) {
		note("headers: a name begins or ends with white space; remove it")
	}
	for _, p := range message.StringProperties {
		check("properties."+p.Name, *p.Field(&d.properties), "")
	}
	given := o.object("properties").members
	if broker.CheckIntegers("headers", given["headers"]) != nil {
		note("headers: an integer does not fit in 64 bits; write it in quotes to make it a string")
	}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		if string(given[key]) == "null" {
			note(key + ": null is not a value; remove the key")
		}
	}
}

func (d *definition) readTiming(o object, zones *Zones) {
	if o.has("cron") == o.has("every") {
		o.fail("cron", "set either cron or every")
		return
	}
	if o.has("every") {
		o.refuse("applies only to cron, because every counts elapsed time", "timezone", "days")
		d.every = int64(o.duration("every", time.Second) / time.Second)
		d.Timing = fmt.Sprint(d.every)
		return
	}
	text, zone := o.text("cron"), "UTC"
	compact := strings.Join(strings.Fields(text), " ")
	s, respelled, err := parseCron(compact)
	if err != nil {
		o.fail("cron", "%v", err)
		return
	} else if err := cronDoubt(compact); err != nil {
		d.Doubts = append(d.Doubts, broker.ScheduleDoubt{Text: "cron: " + err.Error(), Value: text})
	}
	o.read("timezone", "a string", &zone)
	if d.zone = zones.load(zone); d.zone == nil {
		o.fail("timezone", "unknown zone %.64q; expected an IANA name such as Europe/Berlin or UTC", zone)
		return
	}
	if respelled {
		d.NewSpelling = text
	} else if zone != d.zone.String() {
		d.NewSpelling = zone
	}
	bothRestricted := (s.Dom|s.Dow)&starBit == 0
	if s.DowOrDom = o.chooses("days", "both", "either") && bothRestricted; bothRestricted && !o.has("days") {
		o.fail("days", "the expression restricts the day of the month and the day of the week; "+
			"set days to either or both; for this expression, cron uses %s and Celery both", cronDays(text))
	}
	if d.setCron(s); d.firstMatch(0) == never { // an expression has no year, so any start will do
		o.fail("cron", "no date matches the expression; check the day and the month")
	}
	d.Timing = fmt.Sprintf("%x %d %d %t %s", []uint64{s.Second, s.Minute, s.Hour, s.Dom, s.Month, s.Dow},
		s.DomConstraints, s.DowConstraints, s.DowOrDom, d.zone)
}

func (d *definition) readTarget(o object) {
	switch {
	case o.has("queue") == o.has("exchange"):
		o.fail("queue", "set either queue or exchange")
	case o.has("queue"):
		o.refuse("applies only to exchange", "routing-key")
		if d.key = o.name("queue"); d.key == "" {
			o.fail("queue", "expected the name of a queue")
		}
	default:
		if d.exchange, d.key = o.name("exchange"), o.name("routing-key"); d.exchange == "amq.default" {
			d.exchange = "" // its name in the HTTP API
		}
		if d.exchange == "" && d.key == "" {
			o.fail("routing-key", "the default exchange needs the name of a queue")
		}
	}
}

// readBody returns the headers from which Celery takes the arguments for its logs and events.
func (d *definition) readBody(o object) (defaults message.Table) {
	if !o.has("celery") {
		var err error
		if text := o.text("payload"); !o.chooses("payload-encoding", "string", "base64") {
			d.body = []byte(text)
		} else if d.body, err = base64.StdEncoding.DecodeString(text); err != nil {
			o.fail("payload", "%v", err)
		}
		return nil
	}
	o.refuse("cannot be combined with celery, which sets the body", "payload", "payload-encoding")
	c := o.object("celery")
	c.allow("task", "args", "kwargs")
	if d.task = c.name("task"); d.task == "" {
		c.fail("task", "expected the name of a task, such as app.report")
	}
	c.read("args", "an array", new([]json.RawMessage))
	c.object("kwargs")
	args, kwargs := cmp.Or(string(c.members["args"]), "[]"), cmp.Or(string(c.members["kwargs"]), "{}")
	d.body = fmt.Appendf(nil, "[%s,%s,{}]", args, kwargs)
	return message.Table{{Name: "argsrepr", Value: fmt.Sprintf("%.1024s", args)},
		{Name: "kwargsrepr", Value: fmt.Sprintf("%.1024s", kwargs)}}
}

func (d *definition) readProperties(o object, defaults message.Table) {
	given := o.object("properties")
	given.refuse("the schedule sets it for each run; remove it", "message_id", "timestamp")
	given.refuse("a schedule has no authenticated user; remove it", "user_id")
	given.allow("headers", "content_type", "content_encoding", "delivery_mode", "priority", "correlation_id",
		"reply_to", "expiration", "type", "app_id", "cluster_id")
	var err error
	p, reserved := &d.properties, []string{nameHeader, timeHeader}
	if *p, err = broker.ParseProperties(given.members); err == nil {
		d.extraKeys, err = broker.CheckProperties(p)
	}
	if err != nil {
		o.fail("properties", "%v", err)
	}
	if len(p.Append(nil)) > maxValueBytes { // numbers take more bytes than in JSON, and consumers limit a frame's size
		o.fail("properties", "they exceed %d bytes in AMQP's encoding; move data from the headers to the payload", maxValueBytes)
	}
	if d.task != "" {
		given.refuse("the Celery preset sets it; remove it", "content_type", "content_encoding")
		p.ContentType, p.ContentEncoding = "application/json", "utf-8"
		p.Flags |= message.FlagContentType | message.FlagContentEncoding
		reserved = append(reserved, "task", "id")
	}
	for _, h := range defaults {
		if _, has := p.Headers.Get(h.Name); !has {
			p.Headers = append(p.Headers, h)
		}
	}
	for _, name := range reserved {
		if _, has := p.Headers.Get(name); has {
			given.fail("headers."+name, "the schedule sets it for each run; remove it")
		}
	}
}

// runID returns the ID of the run at a planned time. Users compute it too, so it must never change.
func runID(vhost, name string, planned int64) string {
	return uuid.NewSHA1(uuid.NameSpaceURL, fmt.Appendf(nil, "%s\n%s\n%d", vhost, name, planned)).String()
}

// encodeProperties returns the properties of one run's message.
func (d *definition) encodeProperties(id string, planned int64) []byte {
	p := d.properties
	p.Headers = append(append(make(message.Table, 0, len(p.Headers)+4), p.Headers...),
		message.Field{Name: nameHeader, Value: d.name}, message.Field{Name: timeHeader, Value: planned})
	if d.task != "" {
		p.Headers = append(p.Headers, message.Field{Name: "task", Value: d.task}, message.Field{Name: "id", Value: id})
	}
	if !p.Has(message.FlagCorrelationID) {
		p.CorrelationID = id
	}
	p.MessageID, p.DeliveryMode, p.Timestamp = id, 2, message.Timestamp(planned/1000)
	p.Flags |= message.FlagHeaders | message.FlagCorrelationID | message.FlagMessageID | message.FlagDeliveryMode |
		message.FlagTimestamp
	return p.Append(make([]byte, 0, 256))
}

// dropMissed moves a row past the due runs that the schedule does not publish. It returns the planned time of the run
// to publish now, or 0.
func (d *definition) dropMissed(r *row, now int64) (planned int64) {
	stale, cursor := d.skip(r.Cursor, now-d.window-1, never)
	due, _ := d.skip(cursor, now, never)
	superseded, cursor := d.skip(cursor, now, due-d.keep)
	if r.Cursor, r.Missed = cursor, r.Missed+stale+superseded; due == 0 {
		return 0
	}
	return d.next(cursor)
}

// upcoming returns the next five planned times.
func (d *definition) upcoming(after int64) (times []int64) {
	for t := d.next(after); t < never && len(times) < 5; t = d.next(t) {
		times = append(times, t)
	}
	return times
}

// target names the target in an error.
func (d *definition) target() string {
	if d.exchange == "" {
		return fmt.Sprintf("queue %q", d.key)
	}
	return fmt.Sprintf("exchange %q with routing key %q", d.exchange, d.key)
}
