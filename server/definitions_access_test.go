package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

// An earlier version has imported the definitions, and remembers at most their checksum.
func TestRevocationOutlivesUpgrade(t *testing.T) {
	const users = `{"users":[{"name":"kept","password":"kept","tags":""},{"name":"former","password":"p","tags":""}%s]}`
	for _, skipUnchanged := range []bool{false, true} {
		file, text := filepath.Join(t.TempDir(), "definitions.json"), fmt.Appendf(nil, users, "")
		o := Options{DataDir: t.TempDir(), SkipUnchangedDefinitions: skipUnchanged}
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		run := func(f func(*broker.Broker)) {
			s, err := Start(t.Context(), o)
			check(err)
			f(s.broker)
			check(s.Shutdown(t.Context()))
		}
		run(func(b *broker.Broker) {
			_, err := b.Import(t.Context(), text)
			check(err)
			check(b.Users.Delete(t.Context(), "former"))
			_, err = b.Parameters.PutGlobal(t.Context(), meta.GlobalParameter{Name: meta.ImportedHashParameter,
				Value: checksumOf([]definitionSource{{data: text}})})
			check(err)
		})
		check(os.WriteFile(filepath.Join(o.DataDir, "format"), []byte("8\n"), 0o600))
		o.Definitions = file
		for _, added := range []string{"", `,{"name":"new","password":"p","tags":""}`} {
			check(os.WriteFile(file, fmt.Appendf(nil, users, added), 0o600))
			run(func(b *broker.Broker) {
				if _, err := b.Users.Get("former"); err == nil {
					t.Errorf("skip_if_unchanged %t, added %q: the deleted user is back", skipUnchanged, added)
				}
				if _, err := b.Users.Get("new"); added != "" {
					check(err)
				}
			})
		}
	}
}

func TestRestartTakesOverNoSchedule(t *testing.T) {
	const keys = `"every":"1h","queue":"q"`
	o := Options{DataDir: t.TempDir()}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := Start(t.Context(), o)
	check(err)
	p := meta.Parameter{ParameterName: meta.ParameterName{Component: broker.ComponentSchedule, VHost: "/", Name: "s"},
		Value: []byte("{" + keys + "}")}
	_, err = s.broker.Schedules.Put(t.Context(), p, broker.CheckedSchedule{}, "deleted", false)
	check(errors.Join(err, s.Shutdown(t.Context())))
	o.Definitions = filepath.Join(t.TempDir(), "definitions.json")
	for _, c := range []struct{ more, owner string }{
		{"", "deleted"}, {`,"paused":true`, "deleted"}, {"", "deleted"}, {`,"payload":"new"`, ""},
	} {
		check(os.WriteFile(o.Definitions, fmt.Appendf(nil,
			`{"parameters":[{"component":"schedule","vhost":"/","name":"s","value":{%s}}]}`, keys+c.more), 0o600))
		s, err = Start(t.Context(), o)
		check(err)
		stored, err := s.broker.Schedules.Get("/", "s")
		check(errors.Join(err, s.Shutdown(t.Context())))
		if stored.User != c.owner {
			t.Errorf("with the keys %s, the owner is %q instead of %q", keys+c.more, stored.User, c.owner)
		}
	}
}
