package mgmt

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/protocol/mqtt/state"
	"github.com/leveretmq/leveret/queue/history"
)

func TestHandlersHaveKnownForms(t *testing.T) {
	notes := maps.Clone(routeNotes)
	for _, r := range routes {
		name, f := r.method+" "+r.path, reflect.TypeOf(r.handler)
		delete(notes, name)
		if f.NumIn() > 2 || f.In(0) != reflect.TypeFor[*request]() || f.NumOut() > 2 ||
			f.Out(f.NumOut()-1) != reflect.TypeFor[error]() {
			t.Errorf("%s has a handler of type %s", name, f)
		}
		if r.isExtension() && r.method == "GET" && r.spec().response == nil {
			t.Errorf("%s has no response; return a type of package api, or add to routeNotes", name)
		}
	}
	for name := range notes {
		t.Errorf("%s is in routeNotes but has no route", name)
	}
}

// Package api imports no part of the broker, so its tags repeat these limits.
func TestRangesMatchTheirOwners(t *testing.T) {
	for _, c := range []struct {
		in    any
		field string
		want  int64
	}{
		{api.GrowRequest{}, "Partitions", broker.MaxPartitions},
		{api.RetainedQuery{}, "Limit", state.MaxPageMessages},
		{api.ClockAdvance{}, "Millis", fault.MaxAdvance.Milliseconds()},
		{api.AttachRequest{}, "FromOffset", archive.MaxOffset},
		{api.AttachRequest{}, "ToOffset", archive.MaxOffset},
		{api.AttachRequest{}, "UntilEpoch", archive.MaxOffset},
	} {
		if f, _ := reflect.TypeOf(c.in).FieldByName(c.field); f.Tag.Get("max") != fmt.Sprint(c.want) {
			t.Errorf("%T.%s has the tags %s, want the maximum %d", c.in, c.field, f.Tag, c.want)
		}
	}
	results := mapped(api.Fields(reflect.TypeFor[api.TaskResults]()), func(f *api.Field) string { return f.Key })
	if !slices.Equal(append(results, history.Dismissed), history.Results()) { // the totals count the failure instead
		t.Errorf("api.TaskResults has %q, want %q", results, history.Results())
	}
}

func TestEncodingOfTypes(t *testing.T) {
	type value struct {
		*api.Page
		Text   string            `json:"text"`
		Big    uint64            `json:"big"`
		Rate   float64           `json:"rate"`
		Null   *int              `json:"null"`
		Absent *int              `json:"absent,omitzero"`
		List   []string          `json:"list"`
		Map    map[string]string `json:"map"`
		Raw    json.RawMessage   `json:"raw"`
	}
	for want, v := range map[string]value{
		`{"text":"","big":0,"rate":0.0,"null":null,"list":[],"map":{},"raw":null}`: {},
		`{"next":null,"scanned":0,"text":"<` + "\ufffd" + `","big":18446744073709551615,"rate":1.0,"null":0,"absent":0,` +
			`"list":["a"],"map":{"a":"","b":""},"raw":[1]}`: {&api.Page{}, "<\xff", math.MaxUint64, 1, new(0), new(0),
			[]string{"a"}, map[string]string{"b": "", "a": ""}, json.RawMessage("[1]")},
	} {
		if got := string(appendJSON(nil, tree(v))); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// Evidence is a free-form map. A peer's numbers are of type json.Number.
func TestEncodingOfFreeFormMaps(t *testing.T) {
	evidence := map[string]any{"count": int32(1), "in": 0.0, "inner": map[string]any{"share": 1.0}, "nan": math.NaN(),
		"names": []string(nil), "null": nil, "peer": json.Number("9007199254740993")}
	want := `{"count":1,"in":0.0,"inner":{"share":1.0},"names":[],"nan":null,"null":null,"peer":9007199254740993}`
	if got := string(appendJSON(nil, tree(evidence))); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// TestRequestsSurviveTheWire sends requests as the CLI tools do.
func TestRequestsSurviveTheWire(t *testing.T) {
	for _, sent := range []any{
		&api.BrowseQuery{After: new(int64(0)), Limit: 1, Truncate: new(0),
			Headers: api.Headers{"a.b": "c"}},
		&api.RedriveRequest{To: api.RedriveTarget{Word: "nowhere"}, Filter: api.RedriveFilter{Seq: []uint64{}}},
		&api.RedriveRequest{To: api.RedriveTarget{Exchange: new("")}, Rate: 5, Filter: api.RedriveFilter{Since: "1h"}},
		&api.GrowRequest{TopicQuery: api.TopicQuery{SuperStream: new(false)}, Partitions: 2},
	} {
		raw, err := json.Marshal(sent)
		c := &request{query: api.Query(sent), object: func() (jsonBody, error) { return parseObject(raw) }}
		got := reflect.New(reflect.TypeOf(sent).Elem())
		if err = cmp.Or(err, c.decode(got.Elem())); err != nil || !reflect.DeepEqual(got.Interface(), sent) {
			t.Errorf("%s became %+v, %v", raw, got, err)
		}
	}
}

func TestLazyPageBuildsOnlyItsRows(t *testing.T) {
	for query, want := range map[string]struct {
		built int
		items string
	}{
		"page=2&page_size=1":            {1, `[{"name":"b"}]`},
		"page=1&name=c":                 {1, `[{"name":"c"}]`},
		"page=1&page_size=1&sort=state": {3, `[{"name":"c"}]`},
		"page=1&page_size=1&sort=name":  {1, `[{"name":"a"}]`},
	} {
		var rows lazyPaged[api.Schedule]
		built := 0
		for i, name := range []string{"a", "b", "c"} {
			rows = append(rows, &namedRow[api.Schedule]{name: name, build: func() api.Schedule {
				built++
				return api.Schedule{Name: name, State: fmt.Sprint(9 - i)}
			}})
		}
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/?columns=name&"+query, nil)
		err := rows.respond(&request{srv: &Server{limiter: newRenderLimiter(1)}, w: w, r: r, query: r.URL.Query()})
		if err != nil || built != want.built || !strings.Contains(w.Body.String(), want.items) {
			t.Errorf("%s: built %d rows for %s, error %v", query, built, w.Body, err)
		}
	}
}
