package mgmt

import (
	"encoding/json"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

// FuzzBody checks that any request body is either rejected or parsed completely, and that parsed
// values survive AMQP encoding.
func FuzzBody(f *testing.F) {
	for _, seed := range []string{`{}`, `{"arguments":{"x":1,"y":[null,{"z":1e99}],"":true}}`, `{"arguments":[]}`,
		`{"arguments":{"a":{"a":{"a":{}}}}}`,
		`{"priority":300,"headers":{"h":"v"},"content_type":"t","timestamp":-1}`, `"x"`, `[`, `{"arguments":{"n":123456789012345678901234567890}}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		b, err := parseObject(raw)
		if err != nil {
			return
		}
		if table, err := parseTable("arguments", b["arguments"]); err == nil {
			encoded := message.AppendTable(nil, table)
			if back, rest, err := message.ParseTable(encoded); err != nil || len(rest) > 0 || len(back) != len(table) {
				t.Fatalf("%q became a table that cannot be read: %v", raw, err)
			}
			if !json.Valid(appendJSON(nil, table)) {
				t.Fatalf("%q is shown as %q", raw, appendJSON(nil, table))
			}
		}
		if p, err := broker.ParseProperties(b); err == nil {
			if _, err := message.ParseProperties(p.Append(nil)); err != nil {
				t.Fatalf("%q became properties that cannot be read: %v", raw, err)
			}
		}
	})
}

// FuzzQuery checks that a list responds to any query with valid JSON.
func FuzzQuery(f *testing.F) {
	for _, seed := range []string{"page=1&page_size=2&name=b&use_regex=true",
		"columns=deep.a.n,,x.&sort=deep.&sort_reverse=true", "page=-1", "sort=.", "columns=."} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, query string) {
		w := httptest.NewRecorder()
		c := &request{srv: &Server{limiter: newRenderLimiter(1)}, w: w,
			r: httptest.NewRequest(http.MethodGet, "/", nil), query: mustParseQuery(query)}
		if err := respondPage(c, testColumns, []testRow{{"bee", 2}, {"Ant", 3}, {"bat", 1}}); err != nil {
			c.fail(err)
		}
		if w.Code != http.StatusOK && w.Code != http.StatusBadRequest || !json.Valid(w.Body.Bytes()) {
			t.Fatalf("%q: status %d, %q", query, w.Code, w.Body)
		}
	})
}

// FuzzRedrive checks that redrive options are either rejected or within their limits, and that the
// filter handles any message.
func FuzzRedrive(f *testing.F) {
	for _, seed := range []string{`{}`, `{"to":"queue","limit":1,"rate":"2","dry_run":true}`,
		`{"to":{"exchange":"amq.default","routing_key":"k"}}`,
		`{"filter":{"headers":{"a":1,"b":"x","c":[null]},"text":"t"}}`, `{"to":null}`, `{"filter":null}`, `{"limit":99999999999999999999}`} {
		f.Add([]byte(seed), []byte{0x20, 0, 0, 0, 0, 0})
	}
	f.Fuzz(func(t *testing.T, raw, props []byte) {
		b, err := parseObject(raw)
		var in api.RedriveRequest
		if err != nil || decodeBody(b, reflect.ValueOf(&in).Elem(), "") != nil {
			return
		}
		o, err := redriveOptions(&in, time.Now())
		if err != nil {
			return
		}
		if o.Limit < 0 || o.Rate < 0 || o.Exchange != nil && (o.ToExchange || len(*o.Exchange) > maxNameBytes) {
			t.Fatalf("%q became %+v", raw, o)
		}
		if o.Match != nil {
			o.Match(&queue.Content{Props: props, Body: raw})
		}
	})
}

// FuzzBrowse checks that browse options are either rejected or within their limits, and that the
// filter handles any message.
func FuzzBrowse(f *testing.F) {
	for _, seed := range []string{"state=ready&after=1&limit=500&truncate=0", "header.a=1&header.=&text=x", "limit=-1",
		"after=18446744073709551615", "truncate=x"} {
		f.Add(seed, []byte{0x20, 0, 0, 0, 0, 0})
	}
	f.Fuzz(func(t *testing.T, query string, props []byte) {
		var in api.BrowseQuery
		if decodeQuery(mustParseQuery(query), reflect.ValueOf(&in).Elem()) != nil {
			return
		}
		o, err := browseOptions(&in)
		if err != nil {
			return
		}
		if o.Limit < 0 || o.Limit > 500 || o.After > math.MaxInt64 || o.Truncate < -1 {
			t.Fatalf("%q became %+v", query, o)
		}
		if o.Match != nil {
			o.Match(&queue.Content{Props: props, Body: []byte(query)})
		}
	})
}
