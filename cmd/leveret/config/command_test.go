package config

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestCheck(t *testing.T) {
	dir := writeFiles(t, map[string]string{"good.conf": "heartbeat = 5\nhipe_compile = true\n",
		"odd.conf": "heartbeat = 7\n", "bad.conf": "heartbeat = x\ndefault_pass = s3cret\nlog.levl = info\n"})
	for file, c := range map[string]struct {
		says   []string
		failed bool
	}{
		"good.conf": {[]string{"warning: DIR/good.conf:2: hipe_compile is ignored", "read: DIR/good.conf", "the configuration is valid"}, false},
		"odd.conf":  {[]string{"no node starts with 7"}, true},
		"bad.conf":  {[]string{"DIR/bad.conf:1: heartbeat: must be a number of seconds", "DIR/bad.conf:3: unknown key log.levl; did you mean log.level?"}, true},
		"none.conf": {[]string{"open DIR/none.conf: no such file or directory"}, true},
	} {
		var out bytes.Buffer
		cmd := Command(nil, func(_ context.Context, o Options) error {
			if o.Protocol.Heartbeat == 7*time.Second {
				return errors.New("no node starts with 7")
			}
			return nil
		})
		cmd.SetArgs([]string{"check", filepath.Join(dir, file)})
		cmd.SetOut(&out)
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		if err := cmd.Execute(); (err != nil) != c.failed {
			t.Errorf("%s: %v", file, err)
		}
		for _, want := range c.says {
			if !strings.Contains(out.String(), strings.ReplaceAll(want, "DIR", dir)) {
				t.Errorf("%s: %q is not in\n%s", file, want, out.String())
			}
		}
		if strings.Contains(out.String(), "s3cret") {
			t.Errorf("%s: a password was printed:\n%s", file, out.String())
		}
	}
}

// TestCheckAsRabbitMQ checks that --as-rabbitmq finds RabbitMQ's files without a file argument.
func TestCheckAsRabbitMQ(t *testing.T) {
	root := writeFiles(t, map[string]string{"rabbitmq.conf": "", "conf.d/10-defaults.conf": "heartbeat = x\n"})
	var out bytes.Buffer
	cmd := Command(func(src *Sources) { src.Root = root }, nil)
	cmd.SetArgs([]string{"check", "--as-rabbitmq"})
	cmd.SetOut(&out)
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	if err := cmd.Execute(); err == nil || !strings.Contains(out.String(), "10-defaults.conf:1: heartbeat: must be") {
		t.Errorf("%v: %s", err, out.String())
	}
}

// TestCheckConfigFlag checks that --config names the file, as it does for `leveret server`.
func TestCheckConfigFlag(t *testing.T) {
	file := filepath.Join(writeFiles(t, map[string]string{"a.conf": "heartbeat = 5\n"}), "a.conf")
	check := func(args ...string) (string, error) {
		var out bytes.Buffer
		cmd := Command(nil, func(context.Context, Options) error { return nil })
		cmd.SetArgs(append([]string{"check"}, args...))
		cmd.SetOut(&out)
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		err := cmd.Execute()
		return out.String(), err
	}
	if out, err := check("--config", file); err != nil || !strings.Contains(out, "read: "+file) {
		t.Errorf("--config: %v, %q", err, out)
	}
	if _, err := check("--config", file, file); err == nil || !strings.Contains(err.Error(), "not both") {
		t.Errorf("--config and an argument: %v", err)
	}
}
