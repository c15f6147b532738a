package deploy

import (
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/leveretmq/leveret/broker"
)

const composeDir = "../../deploy/compose"

type composeService struct {
	Image, Hostname string
	Environment     map[string]string
	Volumes         []string
	Healthcheck     struct{ Test []string }
}

// readCompose returns the services of the cluster's Compose file. It fails the test unless the file
// requires exactly the given secrets.
func readCompose(t *testing.T, secrets map[string]string) map[string]composeService {
	required := map[string]string{}
	text := os.Expand(readFile(t, composeDir+"/compose.yaml"), func(expression string) string {
		if name, _, ok := strings.Cut(expression, ":?"); ok {
			required[name] = secrets[name]
			return secrets[name]
		}
		_, fallback, _ := strings.Cut(expression, ":-")
		return fallback
	})
	var file struct{ Services map[string]composeService }
	if err := yaml.Unmarshal([]byte(text), &file); err != nil || !maps.Equal(required, secrets) {
		t.Fatalf("compose.yaml requires the variables %v: %v", required, err)
	}
	return file.Services
}

// TestComposeCluster runs the services of the Compose file. It kills and recreates every node in turn,
// so that HAProxy and the nodes have to follow three new addresses, and then recreates all at once.
//
//tier:full
func TestComposeCluster(t *testing.T) {
	withEngine(t, func(e *engine) {
		services := readCompose(t, map[string]string{"LEVERET_PASSWORD": "secret", "LEVERET_COOKIE": "cookie"})
		configuration, _, _ := strings.Cut(services["haproxy"].Volumes[0], ":")
		e.startHAProxy(filepath.Join(composeDir, configuration))
		delete(services, "haproxy")
		names := slices.Sorted(maps.Keys(services))
		volumes, nodes := map[string]string{}, map[string]*container{}
		up := func(names ...string) {
			for _, name := range names {
				nodes[name] = e.create(composeSpec(e, name, services[name], volumes)).start()
			}
			for _, name := range names {
				e.await(name+" is healthy", func() bool {
					_, err := nodes[name].try("", services[name].Healthcheck.Test[1:]...)
					return err == nil
				})
			}
		}
		up(names...)
		tr := e.startTraffic("admin", "secret")
		for _, name := range names {
			awaitRedundancy(nodes[name])
			nodes[name].remove(syscall.SIGKILL)
			tr.awaitConfirms()
			up(name)
		}
		for _, name := range names {
			nodes[name].remove(syscall.SIGTERM)
		}
		up(names...)
		tr.requireNoLoss()
		e.await("HAProxy serves the management API", func() bool {
			return httpStatus("http://admin:secret@"+gateway+":15672/api/overview") == http.StatusOK
		})
		if status := httpStatus("http://guest:guest@" + nodes[names[0]].address + ":15672/api/overview"); status != 401 {
			t.Errorf("guest gets status %d", status)
		}
	})
}

// composeSpec converts a service. It creates the named volumes that are not in volumes yet.
func composeSpec(e *engine, name string, s composeService, volumes map[string]string) containerSpec {
	if s.Image != "leveret:"+broker.Version {
		e.t.Errorf("%s has the image %s, but the version is %s", name, s.Image, broker.Version)
	}
	spec := containerSpec{hostname: s.Hostname, dnsNames: []string{name}, mounts: map[string]string{}}
	for key, value := range s.Environment {
		spec.environ = append(spec.environ, key+"="+value)
	}
	for _, volume := range s.Volumes {
		parts := strings.Split(volume, ":")
		if strings.HasPrefix(parts[0], "./") {
			volumes[parts[0]] = filepath.Join(composeDir, parts[0])
		} else if volumes[parts[0]] == "" {
			volumes[parts[0]] = e.volume()
		}
		spec.mounts[parts[1]] = volumes[parts[0]]
	}
	return spec
}

// httpStatus returns the status of a GET request, or 0 if there is no response.
func httpStatus(url string) int {
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: probeTimeout}).Get(url)
	if err != nil {
		return 0
	}
	defer res.Body.Close()
	return res.StatusCode
}
