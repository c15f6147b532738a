package config

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
)

// TestVariables checks that only RabbitMQ's variables are listed, with secrets masked.
func TestVariables(t *testing.T) {
	got := Variables([]string{"HOME=/", "RABBITMQ_NODENAME=a", "RABBITMQ_DEFAULT_PASS=hush",
		"RABBITMQ_ERLANG_COOKIE=hush", "RABBITMQ_X=amqp://u:hush@h/v", "RABBITMQ_SERVER_ERL_ARGS=+P 9",
		"RABBITMQ_CTL_ERL_ARGS=-setcookie hush", `RABBITMQ_SERVER_START_ARGS=-rabbit default_pass "hush"`,
		"RABBITMQ_Y_ARGS=-a b http://h -c d amqp://u:hush@h"})
	want := map[string]string{"RABBITMQ_NODENAME": "a", "RABBITMQ_DEFAULT_PASS": mask, "RABBITMQ_ERLANG_COOKIE": mask,
		"RABBITMQ_X": "amqp://" + mask + "@h/v", "RABBITMQ_SERVER_ERL_ARGS": "+P 9",
		"RABBITMQ_CTL_ERL_ARGS": mask, "RABBITMQ_SERVER_START_ARGS": mask, "RABBITMQ_Y_ARGS": mask}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestApplications checks that limits have RabbitMQ's form and that passwords are omitted.
func TestApplications(t *testing.T) {
	o := Default()
	o.firstUser().Password, o.TLS.Password = "hush", "hush"
	o.Web.HTTPSCertificate.Password, o.Web.MetricsCertificate.Password = "hush", "hush"
	o.VHosts.Users = []broker.VHostUser{{FirstUser: permitAll("u", "hush")}}
	for _, c := range []struct {
		alarms Alarms
		want   any
	}{
		{o.Alarms, "default"},
		{Alarms{MemoryRelative: CompatibilityDefault, MemoryAbsolute: 7}, uint64(7)},
		{Alarms{MemoryRelative: 0.5, MemoryAbsolute: 7}, 0.5},
	} {
		o.Alarms = c.alarms
		if got := o.Applications()["rabbit"]["vm_memory_high_watermark"]; got != c.want {
			t.Errorf("%+v: %v, want %v", c.alarms, got, c.want)
		}
	}
	text, err := json.Marshal(o.Applications())
	if err != nil || strings.Contains(string(text), "hush") ||
		!strings.Contains(string(text), `"connection_max":"infinity"`) {
		t.Errorf("%v: %s", err, text)
	}
}
