package config

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func TestPluginListsAddUp(t *testing.T) {
	root := writeFiles(t, map[string]string{"rabbitmq.conf": "enabled_plugins = kafka\nenabled_plugins = shovel, kafka",
		"enabled_plugins": "['web-mqtt', rabbitmq_stream]."})
	for variable, want := range map[string]string{
		"": "leveret_kafka rabbitmq_shovel rabbitmq_shovel_management rabbitmq_stomp rabbitmq_web_mqtt rabbitmq_stream",

		"RABBITMQ_ENABLED_PLUGINS=mqtt": "rabbitmq_mqtt rabbitmq_stomp",
		"LEVERET_ENABLED_PLUGINS=none":  "rabbitmq_stomp",
	} {
		o, err := Load(Sources{Root: root, Environ: []string{variable}, Default: Default(),
			Flags: []Setting{{pluginsKey, "stomp", EnableFlag}}})
		if err != nil || strings.Join(o.Plugins, " ") != want {
			t.Errorf("%s: %v, %v", variable, o.Plugins, err)
		}
	}
	for wrong, right := range map[string]string{"rabbitmq_kafka": "kafka", "MQTT": "mqtt", "streams": "stream"} {
		if _, out, _ := loadEnviron(t, "enabled_plugins = "+wrong); !strings.Contains(out, "did you mean "+right+"?") {
			t.Errorf("%s: %s", wrong, out)
		}
	}
}

func TestPluginsFileThatCannotBeWritten(t *testing.T) {
	dir := t.TempDir()
	start := func(listed []string, want ...string) PluginSources {
		t.Helper()
		p := PluginSources{file: dir, listed: listed, dataDir: dir} // not even root can write to a directory
		if err := p.load(); err != nil || p.Remember() != nil || !slices.Equal(p.Enabled(), want) {
			t.Fatalf("with %v: %v, %v; want %v", listed, p.Enabled(), err, want)
		}
		return p
	}
	mqtt := []string{MQTTPlugin}
	if _, err := start(mqtt, MQTTPlugin).Store(PluginChange{Enable: []string{KafkaPlugin}, Only: true}); err != nil {
		t.Fatal(err)
	}
	if notices := start(mqtt, KafkaPlugin).Notices(); len(notices) != 2 {
		t.Errorf("notices: %q", notices)
	}
	start([]string{KafkaPlugin}, KafkaPlugin)
	p := start(mqtt, MQTTPlugin) // the edits of the file have replaced both changes

	if err := os.WriteFile(filepath.Join(dir, StoredPluginsFile), []byte("{"), 0o600); err != nil || p.load() == nil {
		t.Errorf("a corrupt file is accepted: %v", err)
	}
}

func TestStoredPluginOutlastsTheFlag(t *testing.T) {
	kafka := []string{KafkaPlugin}
	flagged := PluginSources{dataDir: t.TempDir(), settings: kafka, origins: map[string]string{KafkaPlugin: EnableFlag}}
	if _, err := flagged.Store(PluginChange{Enable: kafka}); err != nil {
		t.Fatal(err)
	}
	plain := PluginSources{dataDir: flagged.dataDir}
	if err := plain.load(); err != nil || !slices.Equal(plain.Enabled(), kafka) {
		t.Errorf("after a restart without the flag: %v, %v", plain.Enabled(), err)
	}
}

func TestPluginsDoNotOverwriteAnotherFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "notes")
	if err := os.WriteFile(name, []byte("intact"), 0o600); err != nil {
		t.Fatal(err)
	}
	err := writePluginsFile(name, []string{MQTTPlugin})
	if text, _ := os.ReadFile(name); err == nil || string(text) != "intact" {
		t.Errorf("got %v, and the file contains %q", err, text)
	}
}

func TestMistakesInContainers(t *testing.T) {
	for variable, want := range map[string]string{
		`LEVERET_KAFKA__ADVERTISED_HOST="localhost"`:   "quotes",
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + t.TempDir(): "source of a mount",
	} {
		if runtime.GOOS == "windows" && want != "quotes" {
			want = "read " // Windows has no error number for reading a directory
		}
		o, err := Load(Sources{Environ: []string{variable}, Default: Default()})
		if got := fmt.Sprint(err, o.Warnings); !strings.Contains(got, want) {
			t.Errorf("%s: %s", variable, got)
		}
	}
}
