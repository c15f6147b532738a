package config

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// loadEnviron loads text as rabbitmq.conf, and also returns what `config check` prints and whether it passes.
func loadEnviron(t *testing.T, text string, environ ...string) (o Options, output string, valid bool) {
	t.Helper()
	o, err := Load(Sources{Root: writeFiles(t, map[string]string{"rabbitmq.conf": text}), Environ: environ,
		Default: Default()})
	var out strings.Builder
	err = report(o, err, &out)
	return o, out.String(), err == nil
}

func TestEveryKeyHasVariable(t *testing.T) {
	placeholder := regexp.MustCompile(`\$\w+|\*`)
	for _, word := range []string{"1", "my_name", "my-name", "Alice", "ADMIN", `a\.b`} {
		l := loader{options: new(Default())}
		var want []Setting
		for _, k := range keys(l.options) {
			key := placeholder.ReplaceAllLiteralString(k.name, word)
			name := variableFor(key)
			if word == "1" && name != "LEVERET_"+strings.ToUpper(strings.ReplaceAll(key, ".", "__")) {
				t.Errorf("%s does not follow the rule for %s", name, key)
			}
			l.variables, want = append(l.variables, name+"=v"), append(want, Setting{key, "v", variableOrigin + name})
		}
		l.readKeyVariables()
		for _, s := range want {
			if !slices.Contains(l.settings, s) {
				t.Errorf("%s does not set %s", s.Origin, s.Key)
			}
		}
	}
}

func TestKeyVariablesOverrideOtherSources(t *testing.T) {
	o, out, valid := loadEnviron(t, "default_user = file\nloopback_users = none", "LEVERET_DEFAULT_USER=ours",
		"RABBITMQ_DEFAULT_USER=theirs", "LEVERET_DEFAULT_PASS=s3#cret", "LEVERET_LOOPBACK_USERS__Ann___B=true",
		"RABBITMQ_NODE_PORT=1", "LEVERET_LISTENERS__TCP__1=127.0.0.1:2", "LEVERET_DEFAULT_VHOST=",
		"LEVERET_DEFAULT_PERMISSIONS__WRITE=''")
	f := o.firstUser()
	got := []any{f.Name, f.Password, o.FirstBoot.VHost, f.Write, o.LoopbackUsers, o.Listen.TCP}
	want := []any{"ours", "s3#cret", "/", "", []string{"Ann-B"}, []string{"127.0.0.1:2"}}
	if !valid || !reflect.DeepEqual(got, want) {
		t.Errorf("%q\n%s", got, out)
	}
	if !strings.Contains(out, "read: environment variable LEVERET_DEFAULT_PASS\n") ||
		strings.Contains(out+fmt.Sprint(o.Settings), "cret") {
		t.Errorf("%s\n%v", out, o.Settings)
	}
}

func TestMisspelledVariables(t *testing.T) {
	for _, c := range []struct {
		name, right string
		valid       bool
	}{
		{"KAFKA__ADVERTIZED_HOST", "KAFKA__ADVERTISED_HOST", false},
		{"KAFKA_ADVERTISED_HOST", "KAFKA__ADVERTISED_HOST", false},
		{"kafka.advertised_host", "KAFKA__ADVERTISED_HOST", false},
		{"MQTT__ALLOW_ANONYMUS", "MQTT__ALLOW_ANONYMOUS", false},
		{"MQTT_ALLOW_ANONYMUS", "MQTT__ALLOW_ANONYMOUS", false},
		{"MQTT__LISTENERS_TCP_DEFAULT", "MQTT__LISTENERS__TCP__DEFAULT", false},
		{"LOOPBACK_USERS_MY_APP", "LOOPBACK_USERS__MY_APP", false},
		{"DEFAULT_PASSWORD", "DEFAULT_PASS", false},
		{"ENABLE_PLUGINS", "ENABLED_PLUGINS", false},
		{"HEARTBEAT__", "HEARTBEAT", false},
		{"MQTT__PREFECH", "MQTT__PREFETCH", true},
		{"MANAGEMENT_TCP_PORT_NUMBER", "MANAGEMENT__TCP__PORT", true},
	} {
		o, out, valid := loadEnviron(t, "", "LEVERET_"+c.name+"=s3cret")
		if valid != c.valid || !strings.Contains(out, "did you mean LEVERET_"+c.right+"?") ||
			strings.Contains(out, "s3cret") || o.unprotected && o.Listen.MQTT.TCP != nil {
			t.Errorf("%s: valid: %t, MQTT listeners %v\n%s", c.name, valid, o.Listen.MQTT.TCP, out)
		}
	}
}

func TestForeignVariablesAreLeftAlone(t *testing.T) {
	var environ []string
	for entry := range strings.FieldsSeq(`PORT=tcp://10.0.0.1:5672 SERVICE_HOST=10.0.0.1 SERVICE_PORT=1
		SERVICE_PORT_AMQP=1 X_PORT_5672_TCP=tcp://h:1 PORT_5672_TCP_ADDR=h A__B_SERVICE_HOST=h WEB_STOMP_PORT=tcp://h:1
		NAME=/app/leveret NODE_NAME=/app/leveret-node ENV_LEVERET_LOG__LEVEL=x 1_ENV_A__B=x
		TESTING=1 MIGRATE_PASSWORD=x PASSWORD=x USER=x COOKIE=x HOST=x IMAGE=x VERSION=1 BIN=x CLUSTER_NETWORK=x
		TEST_NAMESPACES=1 STREAM_ROUNDS=1 TARGET_LEVEL=1 SEED=1 =x MY__NAME=a LOG_LEVEL=b DEFAULT_USER=c`) {
		environ = append(environ, "LEVERET_"+entry)
	}
	o, out, valid := loadEnviron(t, "cluster_name = $(LEVERET_MY__NAME)$(LEVERET_LOG_LEVEL)$(LEVERET_DEFAULT_USER)",
		environ...)
	if !valid || len(o.Warnings) > 0 || len(o.Settings) != 1 || o.ClusterName != "abc" {
		t.Errorf("%v\n%s", o.Settings, out)
	}
}

func TestReportedApplicationsCanBeSet(t *testing.T) {
	o, out, _ := loadEnviron(t, "enabled_plugins = kafka",
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-leveret_kafka advertised_host localhost tcp_listeners [1]")
	if o.Kafka.AdvertisedHost != "localhost" || !slices.Equal(o.Listen.Kafka.TCP, []string{"[::]:1"}) {
		t.Errorf("%+v\n%s", o.Kafka, out)
	}
	for name := range o.Applications() {
		if _, ok := applications[name]; !ok {
			t.Errorf("the application %s cannot be set in Erlang terms", name)
		}
	}
	o, out, valid := loadEnviron(t, "", "RABBITMQ_SERVER_START_ARGS=-leveret_kafka allow_anonymus false")
	if valid || o.Listen.Kafka.TCP != nil || o.Listen.TCP == nil {
		t.Errorf("listeners %v and %v\n%s", o.Listen.Kafka.TCP, o.Listen.TCP, out)
	}
}

func TestKeyVariablesInEnvFile(t *testing.T) {
	root := writeFiles(t, map[string]string{"rabbitmq-env.conf": `export LEVERET_DEFAULT_PASS=${LEVERET_DEFAULT_PASS:-secret}
		LEVERET_DEFAULT_USER=file
		LEVERET_LOG_LEVEL=debug
		LOG=$LEVERET_LOG_LEVEL`})
	o, err := Load(Sources{Root: root, Environ: []string{"LEVERET_DEFAULT_USER=real"}, Default: Default()})
	if err != nil || o.firstUser().Name != "real" || o.firstUser().Password != "secret" {
		t.Errorf("%+v, %v", o.FirstBoot, err)
	}
}

func TestRenamedRabbitMQVariablesAreReported(t *testing.T) {
	for _, name := range []string{"SSL_VERIFY", "NODE_IP_ADDRESS", "MNESIA_DIR", "CONFIG_FILE"} {
		_, out, valid := loadEnviron(t, "", "LEVERET_"+name+"=x")
		if !valid || !strings.Contains(out, "did you mean RABBITMQ_"+name+"?") {
			t.Errorf("%s: %s", name, out)
		}
	}
}
