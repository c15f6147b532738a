package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/redact"
)

// definitionSource is the content of one definitions file or URL.
type definitionSource struct {
	name string
	data []byte
}

// importDefinitions imports the files of Options.Definitions, and then the document at
// Web.Definitions.
func (s *Server) importDefinitions(ctx context.Context) error {
	sources, err := s.changedDefinitionSources(ctx)
	if err != nil {
		return err
	}
	return s.importSources(ctx, sources)
}

// importSources imports the result of changedDefinitionSources.
func (s *Server) importSources(ctx context.Context, sources []definitionSource) error {
	if len(sources) == 0 {
		return nil
	}
	im := s.broker.NewStartupImport(s.log != nil && s.log.HadOldFormat())
	for _, source := range sources {
		s.opt.Logger.Info("Applying definitions from " + source.name)
		if err := importWhenSupported(ctx, im, source); err != nil {
			return fmt.Errorf("definitions in %s: %w", source.name, err)
		}
		s.opt.Logger.Info("Successfully imported definitions from " + source.name)
	}
	if err := im.Finish(ctx); err != nil {
		return err
	}
	return s.storeChecksum(ctx, sources)
}

// changedDefinitionSources returns the definitions to import: all that are configured, or none if
// Options.SkipUnchangedDefinitions applies.
func (s *Server) changedDefinitionSources(ctx context.Context) ([]definitionSource, error) {
	sources, err := s.readDefinitionSources(ctx)
	if err != nil || len(sources) == 0 || !s.opt.SkipUnchangedDefinitions {
		return sources, err
	}
	last, err := s.broker.Parameters.GetGlobal(meta.ImportedHashParameter)
	if err == nil && bytes.Equal(last.Value, checksumOf(sources)) {
		s.opt.Logger.Info("Skipping the import of definitions: they are unchanged since the last import")
		return nil, s.broker.NewStartupImport(false).Remember(ctx, contentsOf(sources)...)
	}
	return sources, nil
}

// storeChecksum records an import for Options.SkipUnchangedDefinitions. The checksum is a global
// parameter, so it applies to the whole cluster. It is stored last, so that an interrupted import is
// repeated.
func (s *Server) storeChecksum(ctx context.Context, sources []definitionSource) (err error) {
	if s.opt.SkipUnchangedDefinitions {
		_, err = s.broker.Parameters.PutGlobal(ctx,
			meta.GlobalParameter{Name: meta.ImportedHashParameter, Value: checksumOf(sources)})
	}
	return err
}

// checksumOf returns the checksum of the sources' contents, as a JSON string.
func checksumOf(sources []definitionSource) []byte {
	return fmt.Appendf(nil, "%q", meta.DefinitionsChecksum(contentsOf(sources)...))
}

func contentsOf(sources []definitionSource) (files [][]byte) {
	for _, source := range sources {
		files = append(files, source.data)
	}
	return files
}

// readDefinitionSources reads all configured definitions, in import order.
func (s *Server) readDefinitionSources(ctx context.Context) (sources []definitionSource, err error) {
	var files []string
	if s.opt.Definitions != "" {
		if files, err = definitionFiles(s.opt.Definitions); err != nil {
			return nil, err
		}
	}
	for _, name := range files {
		data, err := readDefinitions(name)
		if err != nil {
			return nil, err
		}
		if !isDefinitions(s.opt.Definitions, name, data) {
			s.opt.Logger.Warn("skipping a file in the definitions directory: not a JSON object", "file", name)
			continue
		}
		sources = append(sources, definitionSource{name, data})
	}
	if remote := s.opt.Web.Definitions; remote.URL != "" {
		data, err := remote.fetch(ctx)
		if err != nil {
			return nil, fmt.Errorf("cannot fetch definitions: %w", err)
		}
		sources = append(sources, definitionSource{redact.URL(remote.URL), data})
	}
	return sources, nil
}

// isDefinitions reports whether the file name should be imported, as opposed to an unrelated file
// such as a README in the definitions directory. path is the configured file or directory.
func isDefinitions(path, name string, data []byte) bool {
	return bytes.HasPrefix(bytes.TrimSpace(data), []byte("{")) || name == path || filepath.Ext(name) == ".json"
}

// readDefinitions reads a definitions file. It stops one byte past the size limit, which is enough
// for Import to reject the file.
func readDefinitions(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, broker.MaxDefinitionsBytes+1))
	return bom.Trim(data), err
}

// definitionFiles returns path if it is a file, or else the files in that directory, sorted by
// name. It skips hidden files, because Kubernetes keeps its own symbolic links in mounted
// directories.
func definitionFiles(path string) ([]string, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, errors.Join(errors.New("load_definitions invalid, file does not exist or cannot be read by the node"), err)
	case !info.IsDir():
		return []string{path}, nil
	}
	entries, err := os.ReadDir(path)
	var files []string
	for _, e := range entries {
		name := filepath.Join(path, e.Name())
		if info, err := os.Stat(name); e.Name()[0] != '.' && (err != nil || !info.IsDir()) {
			files = append(files, name)
		}
	}
	return files, err
}

// The first node of a cluster is ready to import its definitions before the others have joined, and
// would host every queue. So it waits for them, and imports nothing meanwhile: with users and
// exchanges but no queues, any node would confirm publishes and drop them as unroutable. The wait
// is limited, because an ordered StatefulSet starts the next pod only when this one is ready.
const (
	seedWait         = 10 * time.Second // for each further seed
	hintedNodeWait   = 30 * time.Second // for each further node, if the size of the cluster is configured
	nodeWaitInterval = 50 * time.Millisecond
)

// importAtStartup is importDefinitions for a starting node, which may first wait for other nodes.
func (s *Server) importAtStartup(ctx context.Context) error {
	sources, err := s.changedDefinitionSources(ctx)
	if err == nil && s.clusterNode != nil {
		err = s.awaitNodesForImport(ctx, sources)
	}
	if err != nil {
		return err
	}
	return s.importSources(ctx, sources)
}

// awaitNodesForImport waits until the expected nodes of a new cluster are running, or no further node
// has started for a while. It does not wait if the sources define no queue.
func (s *Server) awaitNodesForImport(ctx context.Context, sources []definitionSource) error {
	expected, patience := s.opt.Cluster.Balancing.TargetClusterSize, hintedNodeWait
	if expected == 0 {
		expected, patience = len(s.opt.Cluster.Seeds), seedWait
	}
	// A cluster that has a virtual host is not new, or another node has stopped waiting.
	mustWait := func() bool { return s.runningNodes() < expected && len(s.broker.VHosts.List()) == 0 }
	if !mustWait() || !slices.ContainsFunc(sources, definitionSource.hasQueues) {
		return nil
	}
	s.opt.Logger.Info("not accepting clients yet: waiting for more cluster nodes before importing definitions",
		"running", s.runningNodes(), "expected", expected)
	defer s.opt.Cluster.Waiting("")
	s.opt.Cluster.Waiting(fmt.Sprintf("%d cluster nodes to run, so that it can spread the queues of its definitions", expected))
	for most, deadline := 0, (time.Time{}); mustWait(); {
		if running := s.runningNodes(); running > most {
			most, deadline = running, time.Now().Add(patience)
		} else if time.Now().After(deadline) {
			s.opt.Logger.Warn("importing definitions although cluster nodes are missing; only the running nodes will host the queues",
				"running", running, "expected", expected)
			break
		}
		if !clocks.Sleep(nodeWaitInterval, ctx.Done()) {
			return ctx.Err()
		}
	}
	return nil
}

// importWhenSupported imports one source. A new cluster may count as a MixedCluster until it has
// committed its version, so that error is retried for a while.
func importWhenSupported(ctx context.Context, im *broker.StartupImport, source definitionSource) error {
	for deadline := time.Now().Add(seedWait); ; {
		err := im.Import(ctx, source.data)
		if _, outdated := errors.AsType[*broker.OutdatedNodesError](err); !outdated || time.Now().After(deadline) {
			return err
		}
		if !clocks.Sleep(10*nodeWaitInterval, ctx.Done()) {
			return ctx.Err()
		}
	}
}

// hasQueues reports whether the source defines a queue. The import reports malformed sources.
func (d definitionSource) hasQueues() bool {
	var sections struct{ Queues []struct{} }
	return json.Unmarshal(d.data, &sections) == nil && len(sections.Queues) > 0
}

// runningNodes counts this node and the members that it reaches.
func (s *Server) runningNodes() int { return len(s.broker.Nodes.List()) - s.broker.Nodes.Unreachable() }

// RemoteDefinitions describes a URL from which the node fetches definitions, as one JSON object.
type RemoteDefinitions struct {
	// URL is an https:// or http:// URL. If it is empty, nothing is fetched.
	URL string
	// CAFile contains the CA certificates with which the server is verified. Empty means the
	// system's root CAs.
	CAFile string
	// CertFile and KeyFile are the client certificate and its private key, used if the server asks
	// for a certificate. Password decrypts an encrypted key.
	CertFile, KeyFile, Password string
	// Unverified disables verification of the server's certificate, so anyone who can intercept the
	// request can supply the definitions.
	Unverified bool
	// Limits, if not nil, restricts the connection by its fields MinVersion, MaxVersion, Ciphers,
	// Groups and Depth. Its other fields are not used.
	Limits *TLS
}

// remoteDefinitionsTimeout limits the time to fetch definitions. The value is RabbitMQ's.
const remoteDefinitionsTimeout = 2 * time.Minute

// withoutSecrets hides the secrets in the URL that an error of net/http quotes, which may be a redirect's target.
func withoutSecrets(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		if e.URL = redact.URL(e.URL); strings.Contains(e.Err.Error(), "Location header") {
			e.Err = errors.New("the server redirects to an invalid URL")
		}
	}
	return err
}

// fetch downloads the definitions.
func (r RemoteDefinitions) fetch(ctx context.Context) ([]byte, error) {
	tlsConfig, err := r.tlsConfig()
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL, nil)
	if err != nil {
		return nil, errors.New("the definitions URL is invalid") // the cause may quote a password
	}
	client := http.Client{Timeout: remoteDefinitionsTimeout,
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true,
			TLSClientConfig: tlsConfig}}
	resp, err := client.Do(request)
	err = withoutSecrets(err)
	if unknownCA := new(x509.UnknownAuthorityError); errors.As(err, unknownCA) {
		return nil, fmt.Errorf("%w; set definitions.tls.cacertfile to the server's CA certificate", err)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", redact.URL(r.URL), resp.Status)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, broker.MaxDefinitionsBytes+1))
	return bom.Trim(data), err
}

func (r RemoteDefinitions) tlsConfig() (*tls.Config, error) {
	o := TLS{Depth: math.MaxUint8}
	if r.Limits != nil {
		o = *r.Limits
	}
	o.CAFile, o.CertFile, o.KeyFile, o.Password = r.CAFile, r.CertFile, r.KeyFile, r.Password
	o.VerifyPeer = !r.Unverified
	c, err := o.ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("TLS for the definitions URL: %w", err)
	}
	return c, nil
}
