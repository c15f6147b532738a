package link

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestPasswordsAreHidden(t *testing.T) {
	for _, value := range []string{
		`{"uri":"amqp://u:hunter2@h"}`, `{"src-uri":["amqp://","amqps://u:a@hunter2:@h/v"]}`,
		`{"uri":"amqp://u:a/hunter2@h"}`, `{"uri":"amqp://u:hunter2"}`, `{"uri":"amqps://h?password=hunter2"}`,
		`{"uri":"amqps://h?password=a@hunter2"}`, `{"uri":[1,"amqp://u:hunter2@h"]}`, `{"Password":"hunter2"}`,
		`{"src-url":{"a":"amqp://u:hunter2@h"}}`, `"amqp://u:hunter2@h"`, `null`,
	} {
		shown, err := json.Marshal(HidePasswords([]byte(value)))
		if err != nil || strings.Contains(string(shown), "hunter2") {
			t.Errorf("%s is shown as %s (error: %v)", value, shown, err)
		}
	}
}

func TestHiddenPasswordStaysWithItsURI(t *testing.T) {
	const stored = `{"a":9007199254740993,"src-protocol":"local","src-uri":"amqps://u:pw@h"}`
	for changes, want := range map[string]string{
		`{"src-uri":"amqps://u:****@h"}`:                         stored,
		`{"a":null,"src-uri":["amqp://x","amqps://u:****@h"]}`:   `{"src-protocol":"local","src-uri":["amqp://x","amqps://u:pw@h"]}`,
		`{"a":1,"src-protocol":null,"src-uri":"amqp://u:new@x"}`: `{"a":1,"src-uri":"amqp://u:new@x"}`,
		`{"src-uri":"amqps://u:****@other"}`:                     "",
		`{"src-uri":"amqps://u:****@h:1"}`:                       "",
		`{"src-uri":"amqp://u:****@h"}`:                          "",
		`{"src-uri":"amqps://u:****@h?verify=verify_none"}`:      "",
		`{"dest-uri":"amqps://u:****@h"}`:                        "",
		`{"src-protocol":null}`:                                  "",
	} {
		got, err := applyChanges([]byte(stored), keysOf([]byte(changes)))
		if string(got) != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %s (error: %v), want %s", changes, got, err, want)
		}
	}
}
