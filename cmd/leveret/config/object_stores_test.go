package config

import (
	"fmt"
	"strings"
	"testing"
)

const (
	storeSecret = "do-not-show"
	coldStore   = "archive.cold.endpoint = https://store.test\narchive.cold.bucket = events\n" +
		"archive.cold.access_key_id = " + storeSecret + "\narchive.cold.secret_access_key = " + storeSecret + "\n"
)

// loadStores loads a configuration, and fails the test if anything that a user can see has the secret.
func loadStores(t *testing.T, text string) (Options, error) {
	t.Helper()
	o, err := Load(Sources{Root: writeFiles(t, map[string]string{"rabbitmq.conf": text}), Default: Default()})
	shown := fmt.Sprint(err, o.Settings, o.Warnings, o.Problems, o.Applications())
	if strings.Contains(shown, storeSecret) {
		t.Errorf("a credential is shown: %s", shown)
	}
	return o, err
}

func TestObjectStores(t *testing.T) {
	o, err := loadStores(t, coldStore+strings.ReplaceAll(coldStore, "cold", "lake")+
		"archive.lake.prefix = exports\narchive.lake.session_token = "+storeSecret+"\narchive.lake.timeout = 5000\n")
	if err != nil || len(o.ObjectStores) != 2 {
		t.Fatalf("got %v, %v", o.ObjectStores, err)
	}
	if lake := o.ObjectStores[1]; lake.Name != "lake" || lake.Store == nil || lake.options.Prefix != "exports" ||
		lake.options.Timeout.Seconds() != 5 || o.ObjectStores[0].options.Prefix != "" {
		t.Errorf("got %+v with %+v", lake, lake.options)
	}
}

func TestInvalidObjectStores(t *testing.T) {
	for line, want := range map[string]string{
		"archive.other.bucket = events":                                 "archive.other.endpoint is missing",
		"archive.cold.endpoint = https://me:" + storeSecret + "@a.test": "archive.cold.endpoint must not contain a user",
		"archive.cold.secret_key = " + storeSecret:                      "unknown key archive.cold.secret_key",
		"archive.cold.auth = instance":                                  "archive.cold.access_key_id has no effect",
		"archive.cold.timeout = 0":                                      "archive.cold.timeout: must be",
		"archive." + strings.Repeat("a", 65) + ".bucket = events":       "the name of a store must",
	} {
		if _, err := loadStores(t, coldStore+line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}
