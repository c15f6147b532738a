package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/queue"
)

// Finding is a problem, as checks return it and as the API reports it. The zero value means that a check found nothing.
type Finding struct {
	Severity Severity `json:"severity"`
	Code     string   `json:"code"`
	VHost    string   `json:"vhost"`
	Queue    string   `json:"queue"`
	Exchange string   `json:"exchange"`
	Key      string   `json:"key"`    // see Kind.Key
	Queues   int      `json:"queues"` // how many queues a finding in a list stands for
	Since    *int64   `json:"since"`  // in Unix milliseconds; nil if unknown
	Evidence Evidence `json:"evidence"`
	Title    string   `json:"title"`
	Node     string   `json:"node"` // the node that found the problem

	// Describe sets the texts. Text is Summary, with the queue before it if Queues is not 0.
	Summary string `json:"summary"`
	Text    string `json:"text"`
	Fix     string `json:"fix"`

	Messages  int                    `json:"-"` // how many are affected; negative if unknown
	Consumers []queue.ConsumerStatus `json:"-"` // those that the evidence "consumers" names
	Audience  Audience               `json:"-"`
	Delayed   bool                   `json:"-"` // shown only if it lasts, as the findings about queues are

	text, fix string // the templates
}

// Evidence holds the measurements and names that show a problem. The API reports it as JSON.
type Evidence = map[string]any

// New returns the finding with a code of the catalogue. The evidence is given as alternating names and values.
func New(code string, evidence ...any) Finding {
	k := KindOf(code)
	f := Finding{Code: code, Severity: k.Severity, Title: k.Title, Audience: k.Audience, Evidence: Evidence{},
		text: k.Text, fix: k.Fix}
	for i := 0; i < len(evidence); i += 2 {
		f.Evidence[evidence[i].(string)] = evidence[i+1]
	}
	f.Key = k.keyOf(f.Evidence)
	return f
}

func (k *Kind) keyOf(e Evidence) string {
	parts := make([]string, len(k.Key))
	for i, name := range k.Key {
		if v, ok := e[name]; ok {
			parts[i] = fmt.Sprint(v)
		}
	}
	return strings.Join(parts, "\n")
}

// As returns the variant of f that its Kind declares under a name, or f if there is none.
func (f Finding) As(name string) Finding {
	c := KindOf(f.Code).Cases[name]
	f.Severity, f.text, f.fix = cmp.Or(c.Severity, f.Severity), cmp.Or(c.Text, f.text), cmp.Or(c.Fix, f.fix)
	return f
}

// In returns f for the users of one virtual host.
func (f Finding) In(vhost string) Finding {
	f.VHost = vhost
	return f
}

// StartedAt returns f with the time at which the problem began, unless t is zero or f has an earlier time.
func (f Finding) StartedAt(t time.Time) Finding {
	if !t.IsZero() && (f.Since == nil || t.UnixMilli() < *f.Since) {
		f.Since = new(t.UnixMilli())
	}
	return f
}

// Identity is the same for two reports of one problem.
type Identity struct{ code, vhost, queue, exchange, key string }

// Identity returns the identity of f.
func (f *Finding) Identity() Identity { return Identity{f.Code, f.VHost, f.Queue, f.Exchange, f.Key} }

// wideCauses come first in a list, because other findings may be their consequences. rootCauses do so among the
// findings of one queue. In both, a later code ranks higher.
var (
	wideCauses = []string{"no_quorum", "alarm", "nodes_away"}
	rootCauses = []string{"no_consumers", "consumer_socket_stalled", "slow_consumer", "no_quorum"}
)

func compareUrgency(x, y *Finding, causes []string) int {
	return cmp.Or(y.Severity.Weight()-x.Severity.Weight(), slices.Index(causes, y.Code)-slices.Index(causes, x.Code))
}

// Compare orders a list of findings, worst first.
func Compare(x, y *Finding) int {
	return cmp.Or(compareUrgency(x, y, wideCauses), cmp.Compare(y.Messages, x.Messages),
		strings.Compare(x.Code, y.Code), strings.Compare(x.VHost, y.VHost), strings.Compare(x.Queue, y.Queue),
		strings.Compare(x.Exchange, y.Exchange), strings.Compare(x.Node, y.Node), strings.Compare(x.Key, y.Key))
}

// CompareInQueue orders the findings of one queue, most urgent first.
func CompareInQueue(x, y *Finding) int {
	return cmp.Or(compareUrgency(x, y, rootCauses), strings.Compare(x.Code, y.Code))
}

// MinGrouped is the number of queues with one cause from which a list has one finding for all of them.
const MinGrouped = 4

// groupSeparator stands between the number of grouped queues and the text for the first of them. Merge searches for it
// in the findings of other nodes, so it must be the same in all versions.
const groupSeparator = " queues, the fullest is "

// Merge sorts the described findings of several nodes. It lists a shared problem once, and many queues with one cause
// as one finding, whichever nodes host them.
func Merge(all []Finding) []Finding {
	queues := map[string]int{}
	for i := range all {
		f := &all[i]
		queues[f.Code] += f.Queues
		f.Messages = int(number(f.Evidence["ready"]) + number(f.Evidence["unacked"]) + number(f.Evidence["count"]))
	}
	slices.SortStableFunc(all, func(x, y Finding) int { return Compare(&x, &y) })
	merged, listed := []Finding{}, map[Identity]bool{}
	for _, f := range all {
		id := f.Identity()
		if n := queues[f.Code]; f.Queue != "" && n >= MinGrouped {
			if f.Queues > 1 { // its node has already grouped several queues
				_, f.Text, _ = strings.Cut(f.Text, groupSeparator)
			}
			id, f.Queues, f.Text = Identity{code: f.Code}, n, fmt.Sprint(n, groupSeparator, f.Text)
		} else if !KindOf(f.Code).Shared {
			merged = append(merged, f)
			continue
		}
		if !listed[id] {
			merged, listed[id] = append(merged, f), true
		}
	}
	return merged
}

// CompleteForMixedCluster adds the fields that the previous release does not send.
func (f *Finding) CompleteForMixedCluster() {
	if k := KindOf(f.Code); f.Title == "" {
		f.Title, f.Summary, f.Key = k.Title, f.Text, k.keyOf(f.Evidence)
		if k.Text == "" { // only that release has the code
			f.Key = f.Text
		}
	}
}
