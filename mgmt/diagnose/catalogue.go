package diagnose

import (
	"slices"
	"sync"
)

//go:generate go test -run ^TestFindingsReference$ . -update

// Kind declares a finding. The API, the management UI, the doctor and the reference page take everything from here.
type Kind struct {
	Code     string // part of the API
	Severity Severity
	Title    string // the label in the management UI

	// Text describes the problem, and Fix the next step. They start in lower case and have no final full stop. Both
	// are templates (see render.go), with the functions in textFuncs. Their data is the evidence, and also
	// VHost, Exchange and Node. Counted is true if the number of messages precedes the text.
	Text, Fix string
	Cases     Cases // the variants that a check can select with Finding.As

	// When and Advice are the Markdown for docs/reference/findings.md. Without Advice, the page shows Fix.
	When, Advice string
	From         Source

	// Key names the evidence that tells apart two findings with the same code, virtual host, queue and exchange.
	Key       []string
	Audience  Audience
	Shared    bool // several nodes report the same problem, which is listed once
	Immediate bool // a queue's state and not a trend, so it is shown and cleared without delay
	AsNote    NoteHandling
}

// Cases holds the variants of a finding by name.
type Cases map[string]Case

// Case replaces those fields of its Kind that it sets.
type Case struct {
	Severity  Severity
	Text, Fix string
}

// Severity is part of the API.
type Severity string

// The severities, worst first.
const (
	Bad  Severity = "bad"
	Warn Severity = "warn"
	Note Severity = "note"
)

// Weight grows with the severity. It is 0 for the empty severity of a healthy queue.
func (s Severity) Weight() int { return slices.Index([]Severity{Note, Warn, Bad}, s) + 1 }

// Source says whether the doctor or the endpoint explain reports a finding.
type Source int

// The sources.
const (
	OnlyDoctor Source = iota
	OnlyExplain
	Both
)

// Audience is the tag that a user needs to see a finding, in addition to access to its virtual host.
type Audience int

// The audiences. Administrators also have the rights of Monitoring.
const (
	Everyone Audience = iota
	Monitoring
	Administrators
)

// NoteHandling is what the doctor does with a finding of the severity Note.
type NoteHandling int

// The ways to handle a note.
const (
	Omitted NoteHandling = iota
	Printed              // only an operator can tell it from lost, stuck or unprotected messages
	Fails                // it lasts until an operator acts
)

func allKinds() []Kind { return slices.Concat(queueKinds, nodeKinds, streamKinds, doctorKinds) }

var kindsByCode = sync.OnceValue(func() map[string]*Kind {
	byCode := map[string]*Kind{}
	for _, k := range allKinds() {
		byCode[k.Code] = &k
	}
	return byCode
})

// KindOf returns the declaration of a code. A node of another version can send a code that has none, which then serves
// as its own title.
func KindOf(code string) *Kind {
	if k := kindsByCode()[code]; k != nil {
		return k
	}
	return &Kind{Code: code, Title: code, Shared: true}
}
