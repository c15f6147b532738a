package schedule

import (
	"encoding/hex"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/message"
)

// invalidValues has the members that follow a target, or a target and a timing if they begin with a comma.
var invalidValues = map[string][]string{
	"cron": {`"payload":""`, `,"cron":"@daily"`, `"cron":5`, `"cron":"* * * *"`, `"cron":"61 * * * *"`, `"cron":"0 0 30 2 *"`,
		`"cron":"TZ=UTC * * * * *"`, `"cron":"CRON_TZ=UTC * * * * *"`, `"cron":"@every 1s"`, `"cron":", * * * * *"`,
		`"cron":"*/0 * * * *"`, `"cron":"0 0 * * FRI-TUE/2"`, `"cron":"0 0 0 1 1 * 2030"`, `"cron":"1/9223372036854775807 * * * *"`},
	"every":            {`"every":"0s"`, `"every":"1500ms"`, `"every":60`, `"every":"-1s"`, `"every":"999y"`, `"every":null`},
	"timezone":         {`,"timezone":"UTC"`, `"cron":"@daily","timezone":"Local"`, `"cron":"@daily","timezone":""`, `"cron":"@daily","timezone":"localtime"`, `"cron":"@daily","timezone":"Mars/Base"`},
	"days":             {`"cron":"0 0 1 * 1"`, `"cron":"0 0 L * 1"`, `"cron":"@daily","days":"any"`},
	"queue":            {`,"exchange":"x"`, `,"queue":""`, `,"queue":"` + strings.Repeat("q", 256) + `"`},
	"routing-key":      {`,"routing-key":"k"`},
	"payload":          {`,"payload":{}`, `,"payload":"%","payload-encoding":"base64"`, `,"payload":"","celery":{"task":"t"}`},
	"payload-encoding": {`,"payload-encoding":"hex"`},
	"properties": {`,"properties":1`, `,"properties":{"priority":256}`, `,"properties":{"expiration":"soon"}`,
		`,"properties":{"headers":{"a":[1` + strings.Repeat(",1", 20_000) + `]}}`,
		`,"properties":{"headers":{"CC":"q"}}`, `,"properties":{"reply_to":"amq.rabbitmq.reply-to"}`},
	"properties.message_id":         {`,"properties":{"message_id":"m"}`},
	"properties.timestamp":          {`,"properties":{"timestamp":1}`},
	"properties.user_id":            {`,"properties":{"user_id":"guest"}`},
	`properties."content-type"`:     {`,"properties":{"content-type":"text/plain"}`},
	"properties.headers.x-schedule": {`,"properties":{"headers":{"x-schedule":"other"}}`},
	"properties.headers.id":         {`,"celery":{"task":"t"},"properties":{"headers":{"id":"1"}}`},
	"celery":                        {`,"celery":"t"`},
	"celery.task":                   {`,"celery":{}`},
	"celery.args":                   {`,"celery":{"task":"t","args":{}}`},
	"celery.kwargs":                 {`,"celery":{"task":"t","kwargs":[]}`},
	"missed":                        {`,"missed":"none"`},
	"catch-up-window":               {`,"catch-up-window":"9s"`},
	"overlap":                       {`,"overlap":"buffer"`},
	"paused":                        {`,"paused":"yes"`},
	`"jitter"`:                      {`,"jitter":1`},
	"value":                         {`,"payload":"` + strings.Repeat("x", maxValueBytes) + `"`, `,`},
}

func complete(members string) string {
	if members[0] == ',' {
		members = `"every":"1s"` + members
	}
	return `{"queue":"q",` + members + `}`
}

func TestErrorsNameTheKey(t *testing.T) {
	for key, all := range invalidValues {
		for _, members := range all {
			if _, err := parseValue(complete(members)); err == nil || !strings.HasPrefix(err.Error(), "invalid schedule: "+key+": ") {
				t.Errorf("%.80s: %v, want an error about %s", members, err, key)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(complete(`"cron":"5-50/3 0 22-2 L-2,15W JAN-MAR FRI#3","days":"either","timezone":"Asia/Tehran"`))
	f.Add(complete(`,"celery":{"task":"t","args":[1]},"properties":{"priority":3,"headers":{"CC":["a"]}}`))
	f.Fuzz(func(t *testing.T, value string) {
		if d, err := parseValue(value); err == nil {
			times := d.upcoming(millis("2027-01-01 00:00"))
			if _, err := message.ParseProperties(d.encodeProperties("id", 1)); err != nil || len(times) != 5 {
				t.Errorf("times %v, error %v", times, err)
			}
		}
	})
}

func TestRowFormat(t *testing.T) {
	r := row{1, 2, 3, 4, Counts{5, 6, 7, 8}}
	if got := strings.ReplaceAll(hex.EncodeToString(r.content().Body), strings.Repeat("00", 7), " "); got != "01 02 03 04 05 06 07 08 " {
		t.Error(got)
	}
}

func TestIndexIgnoresLateWrites(t *testing.T) {
	x := index{rows: map[uint64]indexedRow{}}
	for i, c := range []struct {
		version, cursor int64
		replaces        uint64
		keep            bool
	}{
		{2, 20, 0, true},
		{1, 10, 0, false},
		{2, 15, 0, false},
		{2, 20, 1, true}, // compaction
		{3, 5, 4, true},  // a new start after the clock was corrected
	} {
		content := (&row{ID: 1, Version: c.version, Cursor: c.cursor}).content()
		if replaced, keep := x.Add(uint64(i+1), &content); replaced != c.replaces || keep != c.keep {
			t.Errorf("%+v: replaces %d, keep %t", c, replaced, keep)
		}
	}
}
