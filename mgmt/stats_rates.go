package mgmt

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/units"
)

// seriesView combines the current counters of an object with its samples, to compute rates and
// histories for one request. Times are Unix milliseconds.
type seriesView struct {
	now      vector
	at       int64 // when now was read
	interval int64 // between two samples, in milliseconds
	noRates  bool  // message rates are disabled
	base     vector
	since    int64 // when base was sampled; 0 if there is no sample
	opts     *historyOptions
	// sampler and key locate the history. points and ticks are copied from it on first use.
	sampler *sampler // nil for a sum, which has no history
	key     seriesKey
	points  points
	ticks   []int64 // the latest sample times, including those without a change
}

// historyOptions holds the sample windows that a request asks for, through RabbitMQ's query
// parameters such as lengths_age and lengths_incr.
type historyOptions struct {
	lengths, messages, data, node window
	raw                           bool // samples=kept; see rateDetails.rawHistory
	sampleCount                   int  // samples in the response so far
	countOnly                     bool // count the samples without computing them
}

// window is a requested period and the distance between its samples, both in seconds.
type window struct{ age, step int64 }

// The limits on the samples in one window and in one list. A million samples take about 40 MB.
const (
	maxWindowSamples   = 2000
	maxResponseSamples = 1_000_000
)

// historyOptions parses the query on first use. All rows of a list share the result.
func (c *request) historyOptions() *historyOptions {
	if c.historyOpts == nil {
		c.historyOpts = parseHistoryOptions(c.query)
	}
	return c.historyOpts
}

func parseHistoryOptions(q url.Values) *historyOptions {
	return &historyOptions{lengths: parseWindow(q, "lengths"), messages: parseWindow(q, "msg_rates"),
		data: parseWindow(q, "data_rates"), node: parseWindow(q, "node_stats"), raw: q.Get("samples") == "kept"}
}

func parseWindow(q url.Values, name string) window {
	age, err := units.Seconds.Parse(q.Get(name + "_age"))
	step, err2 := units.Seconds.Parse(q.Get(name + "_incr"))
	if err != nil || err2 != nil || age < 1 || step < 1 || age/step > maxWindowSamples {
		return window{}
	}
	return window{age, step}
}

// seriesView returns the statistics of an object whose current counters are v.
func (c *request) seriesView(k seriesKey, v vector) seriesView {
	return c.srv.samples.view(k, v, c.historyOptions())
}

func (s *sampler) view(k seriesKey, v vector, h *historyOptions) seriesView {
	p := seriesView{now: s.withoutRates(k.kind, v), at: time.Now().UnixMilli(), interval: s.interval.Milliseconds(),
		noRates: s.noRates, opts: h, sampler: s, key: k}
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.series[k]
	if t == nil {
		return p
	}
	if p.since = s.tickBefore(p.at - p.interval); p.since > 0 {
		p.since = max(p.since, t.points[0].at)
		p.base = t.points.at(p.since)
	}
	return p
}

// pointsOf returns copies of the samples of a series and of the latest sample times.
func (s *sampler) pointsOf(k seriesKey) (points, []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.series[k]; t != nil {
		return slices.Clone(t.points), slices.Clone(s.ticks)
	}
	return nil, nil
}

// tickBefore returns the time of the last sample at or before ms, or of the oldest sample if all
// are later. s.mu must be held.
func (s *sampler) tickBefore(ms int64) (at int64) {
	for i, tick := range s.ticks {
		if i == 0 || tick <= ms {
			at = tick
		}
	}
	return at
}

// minRateMillis is the shortest period over which a rate is computed.
const minRateMillis = 1000

// rate returns the change per second of the sum of the given counters.
func (p *seriesView) rate(counters []int) float64 {
	d := p.at - p.since
	if p.since == 0 || d < minRateMillis {
		return 0
	}
	return float64(int64(p.now.sum(counters)-p.base.sum(counters))) * 1000 / float64(d)
}

func (v *vector) sum(counters []int) (n uint64) {
	for _, i := range counters {
		n += v[i]
	}
	return n
}

// rateDetails is the "_details" object of a counter: its rate and, if a window was requested, its
// sample history. It is computed when it is encoded.
type rateDetails struct {
	p        *seriesView
	w        window
	counters []int
}

func (p *seriesView) details(w window, counters ...int) rateDetails {
	return rateDetails{p, w, counters}
}

// get returns one field. It computes the rate without the history, because lists are often sorted
// by rate.
func (d rateDetails) get(name string) any {
	if name == "rate" {
		return d.p.rate(d.counters)
	}
	if d.w.age == 0 {
		return absent{}
	}
	samples := list{}
	avg, avgRate := d.history(func(n uint64, at int64) {
		samples = append(samples, object{{"sample", n}, {"timestamp", at}})
	})
	return member(object{{"avg", avg}, {"avg_rate", avgRate}, {"samples", samples}}, name)
}

func (d rateDetails) append(b []byte) []byte {
	b = append(b, '{')
	if d.w.age > 0 {
		b = append(b, `"samples":[`...)
		from := len(b)
		avg, avgRate := d.history(func(n uint64, at int64) {
			if len(b) > from {
				b = append(b, ',')
			}
			b = strconv.AppendUint(append(b, `{"sample":`...), n, 10)
			b = append(strconv.AppendInt(append(b, `,"timestamp":`...), at, 10), '}')
		})
		b = appendFloat(append(b, `],"avg":`...), avg)
		b = append(appendFloat(append(b, `,"avg_rate":`...), avgRate), ',')
	}
	return append(appendFloat(append(b, `"rate":`...), d.p.rate(d.counters)), '}')
}

// history calls sample for each sample of the window, newest first, and returns the average value
// and rate.
func (d rateDetails) history(sample func(n uint64, at int64)) (avg, avgRate float64) {
	p := d.p
	count := d.w.age/d.w.step + 1
	p.opts.sampleCount += int(count)
	if p.opts.countOnly {
		return 0, 0
	}
	if p.points == nil && p.sampler != nil {
		p.points, p.ticks = p.sampler.pointsOf(p.key)
	}
	if p.opts.raw {
		return d.rawHistory(sample)
	}
	first := p.at / p.interval * p.interval
	var sum, newest, n uint64
	for i := range count {
		age := i * d.w.step
		v := p.valueAt(first-age*1000, age)
		if n = v.sum(d.counters); i == 0 {
			newest = n
		}
		sum += n
		sample(n, first-age*1000)
	}
	return float64(sum) / float64(count), float64(int64(newest-n)) / float64(d.w.age)
}

// rawHistory is history for samples=kept. It reports samples with the times at which they were
// taken, at least one step apart. The oldest possible sample is the last one before the object
// existed. All counters of an object get the same times. By default, samples are like RabbitMQ's
// instead: evenly spaced, with zeros before the object existed.
func (d rateDetails) rawHistory(sample func(n uint64, at int64)) (avg, avgRate float64) {
	p, step := d.p, d.w.step*1000
	from, last := p.at-d.w.age*1000, p.at
	newest, emitted := p.now.sum(d.counters), p.now
	oldest, sum, count := newest, newest, 1
	sample(newest, p.at)
	emit := func(at int64) {
		emitted, last = p.points.at(at), at
		oldest = emitted.sum(d.counters)
		sum, count = sum+oldest, count+1
		sample(oldest, at)
	}
	for _, at := range slices.Backward(p.sampleTimes()) {
		taken := at
		at = max(at, from)                // the value at the start of the window
		if last-at >= step-p.interval/2 { // allow for ticker jitter
			// Add a point after an idle period, so that a graph does not show steady growth across
			// it.
			if last-at > 2*step && p.points.at(last-step) != emitted {
				emit(last - step)
			}
			emit(at)
		}
		if taken <= from {
			break
		}
	}
	return float64(sum) / float64(count), float64(int64(newest-oldest)) * 1000 / float64(max(p.at-last, 1))
}

// sampleTimes returns the times of the retained older samples, followed by those of all recent
// samples.
func (p *seriesView) sampleTimes() (all []int64) {
	for i := range p.points {
		if at := p.points[i].at; len(p.ticks) == 0 || at < p.ticks[0] {
			all = append(all, at)
		}
	}
	for _, at := range p.ticks {
		if at >= p.points[0].at {
			all = append(all, at)
		}
	}
	return all
}

// valueAt returns the counters at a time that is age seconds back. They are zero for an object that
// has no samples yet.
func (p *seriesView) valueAt(at, age int64) vector {
	switch {
	case age == 0:
		return p.now
	case len(p.points) == 0:
		return vector{}
	}
	return p.points.at(at)
}

// stat is one field of message_stats, the sum of one or more counters.
type stat struct {
	name     string
	counters []int
}

var publishStats = []stat{
	{"publish", []int{statPublish}}, {"confirm", []int{statConfirm}}, {"return_unroutable", []int{statReturn}},
	{"drop_unroutable", []int{statDrop}},
}

var deliverStats = []stat{
	{"ack", []int{statAck}}, {"deliver", []int{statDeliver}},
	{"deliver_get", []int{statDeliver, statDeliverNoAck, statGet, statGetNoAck}},
	{"deliver_no_ack", []int{statDeliverNoAck}}, {"get", []int{statGet}}, {"get_empty", []int{statGetEmpty}},
	{"get_no_ack", []int{statGetNoAck}}, {"redeliver", []int{statRedeliver}},
}

// lengthStats are the numbers of messages in queues.
var lengthStats = []stat{
	{"messages", []int{statLength}}, {"messages_ready", []int{statReady}}, {"messages_unacknowledged", []int{statUnacked}},
	{"messages_kept", []int{statKept}}, // Leveret extension
}

// statsObject is a JSON object of stats and their "_details". It is computed when it is encoded.
type statsObject struct {
	p     *seriesView
	w     window
	lists [][]stat
}

// stats returns an object with the given stats and their details.
func (p *seriesView) stats(w window, lists ...[]stat) statsObject { return statsObject{p, w, lists} }

// get returns one stat, or its details if name ends in "_details".
func (o statsObject) get(name string) any {
	name, isDetails := strings.CutSuffix(name, "_details")
	for _, list := range o.lists {
		for _, s := range list {
			switch {
			case s.name != name:
			case isDetails:
				return rateDetails{o.p, o.w, s.counters}
			default:
				return o.p.now.sum(s.counters)
			}
		}
	}
	return absent{}
}

func (o statsObject) append(b []byte) []byte {
	b = append(b, '{')
	from := len(b)
	for _, list := range o.lists {
		for i := range list {
			s := &list[i]
			if len(b) > from {
				b = append(b, ',')
			}
			b = append(append(append(b, '"'), s.name...), `":`...) // the names need no escaping
			b = strconv.AppendUint(b, o.p.now.sum(s.counters), 10)
			b = append(append(append(b, `,"`...), s.name...), `_details":`...)
			b = rateDetails{o.p, o.w, s.counters}.append(b)
		}
	}
	return append(b, '}')
}

// messageStats returns the message_stats field. As in RabbitMQ with rates_mode none, it is absent
// if rates are disabled.
func (p *seriesView) messageStats(lists ...[]stat) any {
	if p.noRates {
		return absent{}
	}
	return p.stats(p.opts.messages, lists...)
}

// utilisation returns the fraction of the last minute in which a queue had no ready messages, or 0
// if it has no consumers.
func (s *sampler) utilisation(q *broker.QueueView) float64 {
	if q.Consumers == 0 {
		return 0
	}
	return s.emptyShare(seriesKey{seriesQueue, q.ID, ""}, q.Ready)
}

// emptyShare returns the fraction of the last minute's samples in which a queue had no ready
// messages. ready, the current number, counts as one more sample.
func (s *sampler) emptyShare(k seriesKey, ready int) float64 {
	empty, total := 0, 1
	if ready == 0 {
		empty++
	}
	now := time.Now().UnixMilli()
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.series[k]
	for _, tick := range s.ticks {
		if t == nil || tick < t.points[0].at || tick < now-time.Minute.Milliseconds() {
			continue
		}
		total++
		if v := t.points.at(tick); v[statReady] == 0 {
			empty++
		}
	}
	return float64(empty) / float64(total)
}

// lastChange returns when an object's counters last changed. It returns the zero time if the
// current counters v differ from the latest sample, or if there is no sample.
func (s *sampler) lastChange(k seriesKey, v vector) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.series[k]
	if t == nil || t.points[len(t.points)-1].vector != s.withoutRates(k.kind, v) {
		return time.Time{}
	}
	return time.UnixMilli(t.points[len(t.points)-1].at)
}

// zeroRate is the "_details" object of a counter that never changes.
var zeroRate = object{{"rate", 0.0}}
