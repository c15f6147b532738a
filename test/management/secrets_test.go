package management

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

const (
	shovelWithPassword = `{"src-uri":"amqps://mover:hush@127.0.0.1:1?password=hush","src-queue":"x","dest-uri":"amqp://","dest-queue":"q"}`
	scheduleWithSecret = `{"cron":"0 0 1 1 *","queue":"q","celery":{"task":"pay","args":["hush"],"kwargs":{"a":"hush"}},` +
		`"properties":{"headers":{"token":"hush"}}}`
	maskedSchedule = `{"cron":"0 0 1 1 *","queue":"q","celery":{"task":"pay","args":"****","kwargs":"****"},"properties":{"headers":"****"}}`
)

var maskedShovel = strings.ReplaceAll(shovelWithPassword, "hush", "****")

// startWithSecrets starts a node on which the policymaker "owner" has set a shovel and a schedule.
func startWithSecrets(t *testing.T) *node {
	b := startNodeWithLinks(t, bothLinkPlugins)
	for _, u := range []string{"owner", "other"} {
		b.must(t, "PUT", "/api/users/"+u, fmt.Sprintf(`{"password":%q,"tags":"policymaker,monitoring"}`, u))
		b.must(t, "PUT", "/api/permissions/%2F/"+u, `{"configure":".*","write":".*","read":".*"}`)
	}
	b.must(t, "PUT", "/api/queues/%2F/q", `{"durable":true}`)
	b.setParameter(t, "owner", "shovel/%2F/s", shovelWithPassword, http.StatusCreated)
	b.setParameter(t, "owner", "schedule/%2F/s", scheduleWithSecret, http.StatusCreated)
	return b
}

func (b *node) setParameter(t *testing.T, user, path, value string, want int) {
	t.Helper()
	b.checkStatus(t, "PUT", "/api/parameters/"+path, user, `{"value":`+value+`}`, want)
}

// checkReaders checks that the administrator and the owner see all five secrets, and that the other user sees none.
func (b *node) checkReaders(t *testing.T) {
	t.Helper()
	for user, want := range map[string]int{"guest": 5, "owner": 5, "other": 0} {
		for _, paths := range []string{"parameters", "parameters/shovel leveret/schedules",
			"parameters/shovel/%2F/s leveret/schedules/%2F/s"} {
			text := ""
			for path := range strings.FieldsSeq(paths) {
				text += b.bodyFor(t, user, "/api/"+path)
			}
			if strings.Count(text, "hush") != want {
				t.Errorf("%s sees in %s: %s", user, paths, text)
			}
		}
	}
}

func TestSecretsAreForAdministratorsAndOwners(t *testing.T) {
	b := startWithSecrets(t)
	b.checkReaders(t)
	if text := b.bodyFor(t, "guest", "/api/parameters?hide_secrets=true"); strings.Contains(text, "hush") {
		t.Error(text)
	}
	for _, changed := range []string{"mover:hushed@", "another:hushed@"} {
		a, err := b.request(t.Context(), "POST", "/api/definitions/%2F?dry_run=true", "guest",
			[]byte(`{"parameters":[{"component":"shovel","name":"s","value":`+
				strings.Replace(shovelWithPassword, "mover:hush@", changed, 1)+`}]}`), nil)
		if text := string(a.body); err != nil || strings.Contains(text, "hush") || !strings.Contains(text, "src-uri") {
			t.Errorf("the preview is %s, %v", text, err)
		}
	}
}

func TestMaskKeepsTheStoredSecret(t *testing.T) {
	b := startWithSecrets(t)
	with := func(value, member string) string { return "{" + member + "," + value[1:] }
	for _, user := range []string{"other", "owner"} {
		b.setParameter(t, user, "shovel/%2F/s", with(maskedShovel, `"reconnect-delay":9`), http.StatusNoContent)
		b.setParameter(t, user, "schedule/%2F/s", with(maskedSchedule, `"timezone":"UTC"`), http.StatusNoContent)
		b.checkStatus(t, "PUT", "/api/leveret/links/shovel/%2F/s/edit", user, `{"changes":{"reconnect-delay":8}}`, http.StatusNoContent)
		b.checkStatus(t, "POST", "/api/leveret/schedules/%2F/s/preview", user, `{"value":`+maskedSchedule+`}`, http.StatusOK)
		b.checkReaders(t)
	}
	for _, c := range []struct{ user, path, value, from, to string }{
		{"owner", "shovel/%2F/s", maskedShovel, "127.0.0.1:1", "127.0.0.1:2"},
		{"guest", "shovel/%2F/s", maskedShovel, "amqps:", "amqp:"},
		{"other", "shovel/%2F/s", maskedShovel, `"x"`, `"payroll"`},
		{"other", "shovel/%2F/s", strings.ReplaceAll(maskedShovel, "*", `\u002a`), `"q"`, `"mine"`},
		{"other", "schedule/%2F/s", maskedSchedule, `"q"`, `"mine"`},
		{"other", "schedule/%2F/s", maskedSchedule, `"headers":"****"`, `"headers":{"CC":["mine"]}`},
		{"guest", "shovel/%2F/copy", maskedShovel, "", ""},
		{"guest", "schedule/%2F/copy", maskedSchedule, "", ""},
	} {
		b.setParameter(t, c.user, c.path, strings.Replace(c.value, c.from, c.to, 1), http.StatusBadRequest)
	}
	b.checkStatus(t, "PUT", "/api/leveret/links/shovel/%2F/s/edit", "other", `{"changes":{"dest-queue":"mine"}}`, http.StatusBadRequest)
	b.checkReaders(t)
}

// A user cannot read a forbidden name from an upstream whose password is hidden.
func TestUpstreamPasswordIsNotLent(t *testing.T) {
	b := startWithSecrets(t)
	b.must(t, "PUT", "/api/permissions/%2F/other", `{"configure":"^q$","write":"^q$","read":"^q$"}`)
	b.must(t, "PUT", "/api/queues/%2F/payroll", `{"durable":true}`)
	b.putLink(t, "federation-upstream/%2F/up", `{"uri":"amqp://owner:owner@","queue":"payroll"}`)
	b.setParameter(t, "other", "federation-upstream-set/%2F/set", `[{"upstream":"up","queue":"payroll"}]`, http.StatusBadRequest)
	const policy = `{"pattern":"^q$","definition":{"federation-upstream":"up"}}`
	b.checkStatus(t, "PUT", "/api/policies/%2F/p", "other", policy, http.StatusCreated)
	b.awaitBody(t, "/api/federation-links", "needs the read permission")
	b.must(t, "PUT", "/api/policies/%2F/p", policy)
	b.awaitBody(t, "/api/federation-links", `"status":"running"`)
}

func TestImportSkipsMaskedSecrets(t *testing.T) {
	b := startWithSecrets(t)
	masked := b.bodyFor(t, "other", "/api/parameters")
	for _, parameters := range []string{masked, strings.ReplaceAll(masked, `"name":"s"`, `"name":"copy"`)} {
		b.must(t, "POST", "/api/definitions", `{"parameters":`+parameters+`}`)
		b.checkReaders(t)
	}
	if text := b.bodyFor(t, "guest", "/api/parameters"); strings.Contains(text, "****") {
		t.Error(text)
	}
}
