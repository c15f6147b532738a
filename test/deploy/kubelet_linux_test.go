package deploy

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v3"
)

// manifest has the fields of Kubernetes objects that kubelet uses. The YAML keys are lowered before
// decoding, so the fields need no tags.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		ServiceName, ClusterIP, PodManagementPolicy string
		PublishNotReadyAddresses                    bool
		Replicas, MaxUnavailable                    int
		Template                                    struct{ Spec podSpec }
		VolumeClaimTemplates                        []struct{ Metadata struct{ Name string } }
	}
}

type podSpec struct {
	SecurityContext            struct{ RunAsUser, RunAsGroup, FSGroup int }
	InitContainers, Containers []podContainer
	Volumes                    []struct {
		Name      string
		ConfigMap struct{ Name string }
		Secret    struct{ SecretName string }
	}
}

type podContainer struct {
	Command []string
	Env     []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     struct{ FieldPath string }
			SecretKeyRef struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath, SubPath string }
	SecurityContext                             struct{ ReadOnlyRootFilesystem bool }
	StartupProbe, ReadinessProbe, LivenessProbe handler
	Lifecycle                                   struct{ PreStop handler }
}

// handler is a probe or a hook.
type handler struct {
	Exec               struct{ Command []string }
	HTTPGet, TCPSocket struct{ Port, Path string }
}

const (
	namespace    = "shop"
	probeTimeout = 5 * time.Second
)

// kubelet runs the pods of the StatefulSet in a manifest file.
type kubelet struct {
	e       *engine
	objects map[string]*manifest // by KIND/NAME
	set     *manifest
	claims  map[string]string // persistent volumes by POD/NAME
	pods    map[int]*container
}

// newKubelet reads a manifest file. secret is the data of the Secret leveret, which the user creates.
func newKubelet(e *engine, file string, secret map[string]string) *kubelet {
	k := &kubelet{e: e, objects: map[string]*manifest{"Secret/leveret": {Data: secret}},
		claims: map[string]string{}, pods: map[int]*container{}}
	for d := yaml.NewDecoder(strings.NewReader(readFile(e.t, file))); ; {
		var node yaml.Node
		m := new(manifest)
		err := d.Decode(&node)
		if err == io.EOF {
			return k
		}
		lowerKeys(&node)
		if err := errors.Join(err, node.Decode(m)); err != nil {
			e.t.Fatal(err)
		}
		name := m.Kind + "/" + m.Metadata.Name
		if k.objects[name] != nil {
			e.t.Fatalf("%s contains %s, which it must leave to the user or has already defined", file, name)
		}
		if k.objects[name] = m; m.Kind == "StatefulSet" {
			k.set = m
		}
	}
}

// lowerKeys converts all keys to lower case, except for the file names below "data".
func lowerKeys(node *yaml.Node) {
	for n, child := range node.Content {
		if node.Kind == yaml.MappingNode && n%2 == 0 {
			child.Value = strings.ToLower(child.Value)
		} else if node.Kind != yaml.MappingNode || node.Content[n-1].Value != "data" {
			lowerKeys(child)
		}
	}
}

func (k *kubelet) pod() podSpec { return k.set.Spec.Template.Spec }

// start creates the pods with the given ordinals, and waits until their probes succeed.
func (k *kubelet) start(ordinals ...int) {
	k.e.t.Helper()
	main := k.pod().Containers[0]
	for _, n := range ordinals {
		name := fmt.Sprintf("%s-%d", k.set.Metadata.Name, n)
		volumes := k.volumes(name)
		for _, setup := range k.pod().InitContainers {
			c := k.e.create(k.spec(name, setup, volumes))
			if out := c.exec(setup.Command...); out != "" {
				k.e.t.Errorf("the init container printed:\n%s", out)
			}
			c.remove(syscall.SIGKILL)
		}
		spec := k.spec(name, main, volumes)
		spec.dnsNames = []string{fmt.Sprintf("rabbit%d", n+1)} // HAProxy stands in for the clients' Service
		service := k.set.Spec.ServiceName
		if s := k.objects["Service/"+service].Spec; s.ClusterIP == "None" && s.PublishNotReadyAddresses {
			spec.dnsNames = append(spec.dnsNames, name+"."+service+"."+namespace+".svc.cluster.local")
		}
		k.pods[n] = k.e.create(spec).start()
	}
	for _, n := range ordinals {
		for _, probe := range []handler{main.StartupProbe, main.ReadinessProbe, main.LivenessProbe} {
			k.e.await(fmt.Sprintf("pod %d passes the probe %v", n, probe), func() bool { return k.passes(n, probe) })
		}
	}
}

// delete runs the pre-stop hook of a pod, and then stops it.
func (k *kubelet) delete(n int) {
	k.e.t.Helper()
	if out := k.pods[n].exec(k.pod().Containers[0].Lifecycle.PreStop.Exec.Command...); strings.Contains(out, "Error") ||
		!strings.Contains(out, "maintenance mode") {
		k.e.t.Errorf("the pre-stop hook printed:\n%s", out)
	}
	k.pods[n].remove(syscall.SIGTERM)
}

// volumes returns the directories of a new pod's volumes, by name. Only the claims outlive the pod.
func (k *kubelet) volumes(pod string) map[string]string {
	all := map[string]string{}
	for _, v := range k.pod().Volumes {
		all[v.Name] = k.e.volume()
		for _, source := range []string{"ConfigMap/" + v.ConfigMap.Name, "Secret/" + v.Secret.SecretName} {
			if !strings.HasSuffix(source, "/") {
				for file, text := range k.objects[source].Data {
					writeFile(k.e.t, all[v.Name], file, text)
				}
			}
		}
	}
	for _, claim := range k.set.Spec.VolumeClaimTemplates {
		key := pod + "/" + claim.Metadata.Name
		if k.claims[key] == "" {
			k.claims[key] = k.e.volume()
		}
		all[claim.Metadata.Name] = k.claims[key]
	}
	for _, dir := range all { // the effect of fsGroup
		runCommand(k.e.t, "sh", "-ec", `chgrp -R $0 $1; chmod -R g+rwX $1; find $1 -type d -exec chmod g+s {} +`,
			fmt.Sprint(k.pod().SecurityContext.FSGroup), dir)
	}
	return all
}

func (k *kubelet) spec(pod string, c podContainer, volumes map[string]string) containerSpec {
	security := k.pod().SecurityContext
	spec := containerSpec{hostname: pod, user: fmt.Sprintf("%d:%d", security.RunAsUser, security.RunAsGroup),
		mounts: map[string]string{}, readOnly: c.SecurityContext.ReadOnlyRootFilesystem}
	values := map[string]string{"metadata.name": pod, "metadata.namespace": namespace}
	for _, v := range c.Env {
		value := regexp.MustCompile(`\$\(\w+\)`).ReplaceAllStringFunc(v.Value, func(s string) string { return values[s] })
		if from := v.ValueFrom; from.FieldRef.FieldPath != "" {
			value = values[from.FieldRef.FieldPath]
		} else if from.SecretKeyRef.Name != "" {
			value = k.objects["Secret/"+from.SecretKeyRef.Name].Data[from.SecretKeyRef.Key]
		}
		values["$("+v.Name+")"] = value
		spec.environ = append(spec.environ, v.Name+"="+value)
	}
	for _, m := range c.VolumeMounts {
		spec.mounts[m.MountPath] = filepath.Join(volumes[m.Name], m.SubPath)
	}
	return spec
}

// passes runs a probe once. A probe that the manifest does not define passes.
func (k *kubelet) passes(n int, probe handler) bool {
	address := ""
	for _, p := range k.pod().Containers[0].Ports {
		if p.Name == probe.HTTPGet.Port+probe.TCPSocket.Port {
			address = fmt.Sprintf("%s:%d", k.pods[n].address, p.ContainerPort)
		}
	}
	switch {
	case probe.Exec.Command != nil:
		_, err := k.pods[n].try(k.pods[n].user, probe.Exec.Command...)
		return err == nil
	case probe.HTTPGet.Port != "":
		return httpStatus("http://"+address+probe.HTTPGet.Path) == http.StatusOK
	case probe.TCPSocket.Port != "":
		c, err := net.DialTimeout("tcp", address, probeTimeout)
		return err == nil && c.Close() == nil
	}
	return true
}
