package diagnose

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template/parse"
)

var update = flag.Bool("update", false, "rewrite docs/reference/findings.md")

func TestFindingsReference(t *testing.T) {
	const path, marker = "../../docs/reference/findings.md", "<!-- generated from the catalogue in mgmt/diagnose -->\n"
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got := strings.ReplaceAll(string(raw), "\r\n", "\n") // Git may check out CRLF on Windows
	want, _, _ := strings.Cut(got, marker)
	want += marker + "\n| Code | Title | Severity | From | Reported when | Fix |\n|---|---|---|---|---|---|\n"
	for _, code := range slices.Sorted(maps.Keys(kindsByCode())) {
		want += referenceRow(KindOf(code))
	}
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got != want {
		t.Error(`docs/reference/findings.md is out of date; run "go generate ./mgmt/diagnose"`)
	}
}

func referenceRow(k *Kind) string {
	var severities []string
	for _, s := range []Severity{Bad, Warn, Note} {
		if k.Severity == s || slices.ContainsFunc(slices.Collect(maps.Values(k.Cases)),
			func(c Case) bool { return c.Severity == s }) {
			severities = append(severities, string(s))
		}
	}
	severity := strings.Join(severities, ", ")
	if k.AsNote == Printed {
		severity += " (printed)"
	}
	from := map[Source]string{OnlyDoctor: "doctor", OnlyExplain: "explain", Both: "both"}[k.From]
	return fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s |\n", k.Code, k.Title, severity, from, k.When,
		cmp.Or(k.Advice, strings.ToUpper(k.Fix[:1])+k.Fix[1:]))
}

func TestKindsAreComplete(t *testing.T) {
	if len(allKinds()) != len(kindsByCode()) {
		t.Error("a code is declared twice")
	}
	for _, k := range allKinds() {
		if k.Severity.Weight() == 0 || slices.Contains([]string{k.Title, k.Text, k.Fix, k.When}, "") {
			t.Errorf("%s needs a Severity, Title, Text, Fix and When", k.Code)
		}
		if k.Advice == "" && strings.Contains(k.Fix, "{{") {
			t.Errorf("%s needs Advice for the reference page, because its Fix is a template", k.Code)
		}
		for _, c := range append(slices.Collect(maps.Values(k.Cases)), Case{Text: k.Text, Fix: k.Fix}) {
			if _, err := parse.Parse(k.Code, c.Text+c.Fix, "", "", textFuncs); err != nil {
				t.Error(err)
			}
		}
	}
}

// The compiler does not notice a misspelled code or case, or a declaration whose check was deleted.
func TestChecksMatchTheCatalogue(t *testing.T) {
	var checks string
	for _, dir := range []string{".", "..", "../../cmd/leveret/ctl"} {
		files, _ := filepath.Glob(dir + "/*.go") // the pattern is valid
		for _, name := range files {
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.HasSuffix(name, "_test.go") && !strings.HasPrefix(name, "catalogue") {
				checks += string(source)
			}
		}
	}
	cases := Cases{}
	for _, k := range allKinds() {
		if maps.Copy(cases, k.Cases); !strings.Contains(checks, `"`+k.Code+`"`) {
			t.Errorf("no check returns %s", k.Code)
		}
	}
	calls := regexp.MustCompile(`(?:(?:diagnose\.|\s)New\(|\.finding\(|findingAbout\(\w+, )"(\w+)"|\.As\("(\w+)"`)
	for _, m := range calls.FindAllStringSubmatch(checks, -1) {
		if _, isCase := cases[m[2]]; !isCase && kindsByCode()[m[1]] == nil {
			t.Errorf("the catalogue lacks the name in %s", m[0])
		}
	}
}

func TestRender(t *testing.T) {
	data := Evidence{"n": 2, "list": []string{"a", "b"}, "inner": map[string]string{"name": "x"}, "empty": ""}
	for source, want := range map[string]string{
		"{{if gt .n 1}}{{index .list 1}}{{else}}one{{end}}":         "b",
		"{{with .inner}}{{q .name}} {{$.n}}{{end}}":                 `"x" 2`,
		"{{with .empty}}{{.}}{{else}}{{more 5 (len .list)}}{{end}}": " and 3 more",
		"{{if not .missing}}{{.missing}} {{join .list `+`}}{{end}}": "<no value> a+b",
		"before {{q .n}}":             "before template: reflect: Call using int as type string",
		"{{range .list}}{{.}}{{end}}": "template: unsupported: {{range .list}}{{.}}{{end}}",
		"{{.n | size}}":               "template: unsupported: .n | size",
		"{{typo}}":                    `template: :1: function "typo" not defined`,
	} {
		if got := render(source, data); got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}

func TestDescribe(t *testing.T) {
	zone := func(metadata bool, queues int) Finding {
		return New("zone_has_majority", "tag", "az", "zone", "a", "metadata", metadata, "queues", queues, "vhost", "/",
			"queue", "q")
	}
	for want, f := range map[string]Finding{
		`voters of the metadata store.`:                                       zone(true, 0),
		`voters of queue "q" in virtual host "/".`:                            zone(false, 1),
		`of the metadata store and queue "q" in virtual host "/" and 2 more.`: zone(true, 3),
		`Estimated wait: 1m40s (2.5/s in, 0.5/s out).`:                        New("prefetch_full", "ready", 50, "in", 2.5, "out", 0.5),
		`connection ("{{.x}}", "b", "c" and 1 more).`: New("consumer_socket_stalled",
			"consumers", []string{"{{.x}}", "b", "c", "d"}),
		`blocked: 7 bytes free, with a limit of 1.5 MiB.`: New("alarm", "disk_free", 7, "disk_free_limit", 3<<19).As("disk"),
		`a sync takes 5.2s.`:                              New("disk_stalled", "sync_time_ms", int64(5200)),
	} {
		if got := describe(t, f).Text + "."; !strings.HasSuffix(got, want) {
			t.Errorf("got %s, want the end %s", got, want)
		}
	}
}

// The findings of several nodes are sorted and grouped like those of one node.
func TestMerge(t *testing.T) {
	queues := func(name string, n, ready int) Finding {
		f := New("paused", "ready", ready)
		f.Queue, f.Queues, f.Messages = name, n, -1
		return f.Describe()
	}
	node := func(code string, evidence ...any) Finding {
		f := New(code, evidence...)
		f.Text = code
		return f
	}
	for want, all := range map[string][]Finding{
		`queue "y", queue "x"`:                {queues("x", 1, 1), queues("y", 1, 2)},
		`4 queues, the fullest is queue "y"`:  {queues("x", 1, 1), queues("y", 1, 3), queues("z", 1, 2), queues("v", 1, 1)},
		`11 queues, the fullest is queue "y"`: {queues("x", 5, 1), queues("y", 6, 3)},
		`guest`:                               {node("guest", "address", "a"), node("guest", "address", "b")},
		`alarm, alarm`:                        {node("alarm"), node("alarm")},
		`nodes_away, alarm`:                   {node("alarm"), node("nodes_away").As("outage")},
		`too_few_zones, too_few_zones`: {node("too_few_zones", "tag", "a", "zones", 1),
			node("too_few_zones", "tag", "a", "zones", 2), node("too_few_zones", "tag", "b")},
	} {
		var texts []string
		for _, f := range Merge(all) {
			text, _, _ := strings.Cut(f.Text, " in virtual host")
			texts = append(texts, text)
		}
		if got := strings.Join(texts, ", "); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestFindingsOfMixedCluster(t *testing.T) {
	const report = `{"severity":"bad","code":"kafka_address","since":5,"text":"old",
			"evidence":{"address":"lb:9092","nodes":["a","b"]}},
		{"severity":"warn","code":"retired","since":5,"text":"one"},
		{"severity":"warn","code":"retired","since":5,"text":"two"}`
	var all []Finding
	if err := json.Unmarshal([]byte("["+report+","+report+"]"), &all); err != nil {
		t.Fatal(err)
	}
	for i := range all {
		all[i].CompleteForMixedCluster()
	}
	own := New("kafka_address", "address", "lb:9092", "nodes", []string{"a", "b"})
	var got []string
	for _, f := range Merge(append(all, describe(t, own))) {
		got = append(got, fmt.Sprint(f.Title, ": ", f.Summary, " ", *f.Since))
	}
	if want := []string{"Unusable Kafka address: old 5", "retired: one 5", "retired: two 5"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
