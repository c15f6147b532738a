package meta

import (
	"crypto/sha256"
	"fmt"
)

// ImportedHashParameter is the global parameter that holds the checksum of the definitions that
// were last imported with the option to skip unchanged definitions. It describes this cluster's
// history, so exports and imports omit it.
const ImportedHashParameter = "imported_definition_hash"

// DefinitionsChecksum returns the value of ImportedHashParameter for the contents of definitions
// files. It does not depend on their names, because nodes may keep the files at different paths.
func DefinitionsChecksum(files ...[]byte) string {
	total := sha256.New()
	for _, data := range files {
		sum := sha256.Sum256(data)
		total.Write(sum[:])
	}
	return fmt.Sprintf("%x", total.Sum(nil))
}
