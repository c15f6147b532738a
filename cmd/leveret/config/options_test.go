package config

import (
	"math"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/server"
)

// TestConfiguredWatermarks checks that the absolute limit wins if a file sets both, as in RabbitMQ.
func TestConfiguredWatermarks(t *testing.T) {
	for text, want := range map[string]server.Watermarks{
		"":                               {Memory: 600, DiskFree: 50_000_000, Bodies: 300},
		"disk_free_limit.relative = 2.0": {Memory: 600, DiskFree: 2000, Bodies: 300},
		"disk_free_limit.relative = 2.0\ndisk_free_limit.absolute = 1GB":                     {Memory: 600, DiskFree: 1_000_000_000, Bodies: 300},
		"vm_memory_high_watermark.absolute = 700":                                            {Memory: 700, DiskFree: 50_000_000, Bodies: 350},
		"vm_memory_high_watermark.relative = 0.5\nvm_memory_high_watermark.absolute = 700":   {Memory: 700, DiskFree: 50_000_000, Bodies: 350},
		"vm_memory_high_watermark.relative = 0.5\nvm_memory_high_watermark_paging_ratio = 1": {Memory: 500, DiskFree: 50_000_000, Bodies: 500},
	} {
		o, err := load(t, text)
		if err != nil {
			t.Fatal(err)
		}
		if got := o.Alarms.watermarks("4.3", 1000); got != want {
			t.Errorf("%q: %+v, want %+v", text, got, want)
		}
	}
}

func TestWatermarks(t *testing.T) {
	for _, c := range []struct {
		alarms Alarms
		want   server.Watermarks
	}{
		{Alarms{MemoryRelative: 0.5, DiskAbsolute: 7}, server.Watermarks{Memory: 500, DiskFree: 7}},
		{Alarms{MemoryRelative: 0.5, MemoryAbsolute: 3, DiskRelative: 2},
			server.Watermarks{Memory: 500, DiskFree: 2000}},
		{Alarms{MemoryRelative: CompatibilityDefault, MemoryAbsolute: 3}, server.Watermarks{Memory: 3}},
		{Alarms{MemoryRelative: 0.5, PagingRatio: 0.4}, server.Watermarks{Memory: 500, Bodies: 200}},
		{Alarms{MemoryRelative: CompatibilityDefault}, server.Watermarks{Memory: 400}},
		{Alarms{MemoryRelative: 0.0000001}, server.Watermarks{Memory: 1}},
		{Alarms{}, server.Watermarks{Memory: 1}},
		{Alarms{MemoryRelative: 0.5, MemoryTotal: 10, DiskAbsolute: math.MaxUint64},
			server.Watermarks{Memory: 5, DiskFree: math.MaxInt64}},
	} {
		if got := c.alarms.watermarks("3.13", 1000); got != c.want {
			t.Errorf("%+v: %+v, want %+v", c.alarms, got, c.want)
		}
	}
}

// TestConfigFilesAreAbsolute checks that the doctor can open the node's files from any directory.
func TestConfigFilesAreAbsolute(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	so := Options{Files: []string{"a.conf", "/b.conf"}}.ServerOptions()
	if want := []string{filepath.Join(dir, "a.conf"), "/b.conf"}; !reflect.DeepEqual(so.Web.ConfigFiles, want) {
		t.Errorf("%v, want %v", so.Web.ConfigFiles, want)
	}
}
