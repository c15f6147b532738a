// Package archive tests the archive and the export of streams with real nodes, SeaweedFS and DuckDB. The
// programs come from test/conda.sh.
package archive
