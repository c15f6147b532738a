package ctl

import (
	"fmt"
	"io"
	"net/http"
	"os"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/server"
)

func backupCommands() []command {
	return []command{
		{
			use:   "backup FILE|-",
			short: "Back up a running node to a file or standard output",
			long: "The backup contains the node's definitions and messages, but not its configuration or its list " +
				"of enabled plugins. The file is readable only by its " +
				"owner, and appears under its name only when it is complete.",
			example: "backup /backups/leveret.backup",
			minArgs: 1, maxArgs: 1, do: backup,
		},
		{
			use:   "restore FILE|-",
			short: "Restore a backup into a new data directory",
			long: "--data-dir must name a new or empty directory. No node has to be running. Pass - to read " +
				"the backup from standard input.",
			example: "restore /backups/leveret.backup --data-dir /var/lib/leveret",
			minArgs: 1, maxArgs: 1, do: restore,
		},
		resumeArchiveCommand,
	}
}

// backup streams a backup from the node to standard output or, atomically, to a file.
func backup(r *run) error {
	name := r.args[0]
	r.api.http.Timeout = 0 // the duration depends on the amount of data
	if name == "-" {
		return r.api.stream("leveret/backup", r.binaryOut())
	}
	r.banner("Writing a backup of node %s to %q ...", r.nodeName(), name)
	var streamErr error
	err := writeAtomically(name, func(w io.Writer) error {
		streamErr = r.api.stream("leveret/backup", w)
		return streamErr
	})
	if err != nil && streamErr == nil {
		return failed(exitUnavailable, err.Error())
	}
	return streamErr
}

// stream copies a response of any length to a writer.
func (a *apiClient) stream(path string, to io.Writer) error {
	req, err := a.request(http.MethodGet, path, nil, a.user)
	if err != nil {
		return err
	}
	res, err := a.http.Do(req)
	if err != nil {
		return &unreachableError{err}
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		raw, _ := io.ReadAll(io.LimitReader(res.Body, maxErrorBytes)) // a partial reason is still useful
		return parseAPIError(res.StatusCode, raw)
	}
	if _, err := io.Copy(to, res.Body); err != nil {
		return failed(exitUnavailable,
			fmt.Sprintf("the transfer was interrupted: %v; check the node's log for the cause", err))
	}
	return nil
}

// maxErrorBytes limits how much of an error response stream reads.
const maxErrorBytes = 64 << 10

func restore(r *run) error {
	if r.dataDir == "" {
		return r.command.argumentError(r.tool, r.args, "--data-dir is required and must name a new or empty directory.")
	}
	from := r.in
	if r.args[0] != "-" {
		file, err := rootfile.Open(r.args[0], os.O_RDONLY, 0)
		if err != nil {
			return failed(exitUnavailable, err.Error())
		}
		defer file.Close()
		from = file
	}
	if err := rootfile.Renounce(); err != nil {
		return err
	}
	r.banner("Restoring a backup to %q ...", r.dataDir)
	if err := server.Restore(r.dataDir, from); err != nil {
		return failed(exitData, err.Error())
	}
	return nil
}
