package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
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
	for _, source := range sources {
		s.opt.Logger.Info("Applying definitions from " + source.name)
		if err := s.importWhenSupported(ctx, source); err != nil {
			return fmt.Errorf("definitions in %s: %w", source.name, err)
		}
		s.opt.Logger.Info("Successfully imported definitions from " + source.name)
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
		return nil, nil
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
	var files [][]byte
	for _, source := range sources {
		files = append(files, source.data)
	}
	return fmt.Appendf(nil, "%q", meta.DefinitionsChecksum(files...))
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
		sources = append(sources, definitionSource{remote.redactedURL(), data})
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
	return bytes.TrimPrefix(data, []byte("\ufeff")), err // some editors write a byte order mark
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
