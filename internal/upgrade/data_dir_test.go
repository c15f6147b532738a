package upgrade

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDefaultDataDir(t *testing.T) {
	for name, c := range map[string]struct {
		files        []string
		dir, warning string
	}{
		"first start":              {nil, "mnesia/leveret", ""},
		"beside RabbitMQ's data":   {[]string{"mnesia/rabbit@vm/schema.DAT"}, "mnesia/leveret", ""},
		"data of an older release": {[]string{"leveret/meta.db", "leveret/format", "mnesia/rabbit@vm.pid"}, "leveret", ""},
		"volume at the old path":   {[]string{"leveret/lost+found"}, "leveret", ""},
		"no data in the new one":   {[]string{"leveret/meta.db", "leveret/format", "mnesia/leveret/lock"}, "leveret", ""},
		"data in both":             {[]string{"leveret/meta.db", "mnesia/leveret/meta.db", "mnesia/leveret/format"}, "mnesia/leveret", "ignores the data in"},
	} {
		home := t.TempDir()
		for _, file := range c.files {
			path := filepath.Join(home, file)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		dir := DefaultDataDir(home)
		warnings := strings.Join(DataDirWarnings(home, dir), "\n")
		if !IsDefaultDataDir(home, dir) || IsDefaultDataDir(home, home) {
			t.Errorf("%s: IsDefaultDataDir does not single out %s", name, dir)
		}
		if dir != home+"/"+c.dir || (warnings == "") != (c.warning == "") || !strings.Contains(warnings, c.warning) {
			t.Errorf("%s: directory %s and warnings %q, want %s and %q", name, dir, warnings, c.dir, c.warning)
		}
	}
}
