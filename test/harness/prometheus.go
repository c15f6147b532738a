package harness

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// PrometheusDir holds the shipped Prometheus files, relative to the directory of a suite.
const PrometheusDir = "../../deploy/prometheus"

// PrometheusProgram returns the path of Debian's prometheus or promtool.
func PrometheusProgram(t testing.TB, name string) string {
	t.Helper()
	promtool, err := exec.Command("../prometheus.sh").Output()
	if err != nil {
		t.Fatalf("Prometheus is missing: %v (test/setup.sh fetches it)", err)
	}
	return filepath.Join(filepath.Dir(strings.TrimSpace(string(promtool))), name)
}

// ReadYAML decodes a file.
func ReadYAML[T any](t testing.TB, file string) (v T) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err == nil {
		err = yaml.Unmarshal(text, &v)
	}
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return v
}

// ScrapeJobs returns the path and query of each job of the shipped prometheus.yml.
func ScrapeJobs(t testing.TB) map[string]string {
	t.Helper()
	type config struct {
		Jobs []struct {
			Name   string `yaml:"job_name"`
			Path   string `yaml:"metrics_path"`
			Params url.Values
		} `yaml:"scrape_configs"`
	}
	jobs := map[string]string{}
	for _, j := range ReadYAML[config](t, PrometheusDir+"/prometheus.yml").Jobs {
		jobs[j.Name] = j.Path + "?" + j.Params.Encode()
	}
	return jobs
}
