package program

import (
	"math"
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/amqp"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/server"
)

// translateSettings returns the server's options for pairs of keys and values.
func translateSettings(t *testing.T, pairs ...string) server.Options {
	t.Helper()
	src := config.Sources{Root: t.TempDir(), Default: config.Default()}
	for n := 0; n < len(pairs); n += 2 {
		src.Flags = append(src.Flags, config.Setting{Key: pairs[n], Value: pairs[n+1]})
	}
	o, err := config.Load(src)
	if err != nil || len(o.Problems) > 0 {
		t.Fatal(err, o.Problems)
	}
	return serverOptions(o, nil)
}

func TestMQTTAndSTOMPPluginDependencies(t *testing.T) {
	for plugins, want := range map[string][4]bool{ // MQTT, Web MQTT, STOMP and Web STOMP
		"rabbitmq_management":               {},
		"rabbitmq_mqtt, rabbitmq_web_stomp": {true, false, true, true},
		"rabbitmq_web_mqtt_examples":        {true, true},
		"rabbitmq_stomp":                    {2: true},
	} {
		o := translateSettings(t, "enabled_plugins", plugins)
		if got := [4]bool{!o.MQTT.Disabled, !o.WebMQTT.Disabled, !o.STOMP.Disabled, !o.WebSTOMP.Disabled}; got != want {
			t.Errorf("%s: enabled: %v, want %v", plugins, got, want)
		}
	}
}

// TestZeroMQTTSettings checks that no zero turns into the default, which it means in server.MQTT.
func TestZeroMQTTSettings(t *testing.T) {
	m := translateSettings(t, "mqtt.prefetch", "0", "mqtt.mailbox_soft_limit", "0", "mqtt.topic_alias_maximum", "0",
		"mqtt.max_session_expiry_interval_seconds", "0").MQTT
	if m.Prefetch != math.MaxUint16 || m.MailboxLimit >= 0 || m.TopicAliasMaximum >= 0 || *m.MaxSessionExpiry != 0 {
		t.Errorf("got %+v", m)
	}
}

func TestMQTTAndSTOMPLoginSettings(t *testing.T) {
	o := translateSettings(t, "mqtt.allow_anonymous", "false", "stomp.default_user", "",
		"mqtt.ssl_cert_client_id_from", "subject_alternative_name", "mqtt.ssl_cert_login_san_type", "uri",
		"web_mqtt.allow_origins.1", "https://a.example", "web_stomp.allow_origins.1", "https://b.example")
	got := []any{o.MQTT.RefuseAnonymous, o.STOMP.RefuseAnonymous, o.MQTT.CertificateClientID, o.WebMQTT.AllowOrigins,
		o.WebSTOMP.AllowOrigins}
	want := []any{true, true, &amqp.CertificateName{From: "subject_alternative_name", SANType: "uri"},
		[]string{"https://a.example"}, []string{"https://b.example"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
