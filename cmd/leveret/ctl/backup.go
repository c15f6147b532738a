package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"

	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
	"github.com/leveretmq/leveret/internal/hostnet"
	"github.com/leveretmq/leveret/persistence"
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
			do:      backUpNode,
		},
		{
			use:   "restore FILE|-",
			short: "Restore a backup into a new data directory",
			long: "--data-dir must name a new or empty directory. No node has to be running. Pass - to read " +
				"the backup from standard input.",
			example: "restore /backups/leveret.backup --data-dir /var/lib/leveret",
			do:      restore,
		},
		backupClusterCommand, restoreClusterCommand, listBackupsCommand,
		resumeArchiveCommand,
	}
}

func backUpNode(r *run) error {
	name := r.args[0]
	r.api.HTTP.Timeout = 0 // the duration depends on the amount of data
	if name != "-" {
		r.banner("Writing a backup of node %s to %q ...", r.nodeName(), name)
	}
	return r.saveBackup(name, func(w io.Writer) error {
		d := &download{to: w, progress: func(int64, int64) error { return nil }}
		if err := r.stream("leveret/backup", d); err != nil {
			return cmp.Or(d.lastLine().failure(), err)
		}
		return d.lastLine().failure() // a proxy can turn an aborted response into a complete one
	})
}

// saveBackup lets download write to standard output or, atomically, to a file. It keeps a backup with corrupt
// data, which may be the only copy of the other messages.
func (r *run) saveBackup(name string, download func(io.Writer) error) (downloadErr error) {
	if name == "-" {
		return download(r.binaryOut())
	}
	var kept *keepFile
	err := writeAtomically(name, func(w io.Writer) error {
		if part, ok := w.(*syncingWriter); ok && !hostnet.IsSimulated(r.cmd.Context()) {
			defer removeAtSignal(part.file)()
		}
		downloadErr = download(w)
		if exit, ok := errors.AsType[*Exit](downloadErr); ok && exit.Code == exitData {
			kept = &keepFile{suffix: ".corrupt"}
			return kept
		}
		return downloadErr
	})
	if err != nil && downloadErr == nil {
		return failed(exitUnavailable, err.Error())
	}
	if err == nil && kept != nil {
		return &Exit{exitData, fmt.Sprintf("%v. The backup was kept as %q", downloadErr, name+kept.suffix)}
	}
	return downloadErr
}

// open returns a successful response of any length, which the caller must close.
func (r *run) open(method, path string, body any) (*http.Response, error) {
	res, err := r.api.Open(context.Background(), method, path, body)
	if _, unanswered := err.(*url.Error); unanswered {
		err = &unreachableError{err}
	}
	return res, err
}

// stream copies a response of any length to a writer.
func (r *run) stream(path string, to io.Writer) error {
	res, err := r.open(http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if _, err := io.Copy(to, res.Body); err != nil {
		return interrupted(err)
	}
	return nil
}

func interrupted(err error) error {
	return failed(exitUnavailable, fmt.Sprintf("the transfer was interrupted: %v; check the node's log for the cause", err))
}

// withBackupFile calls use with a file, or with standard input if name is "-".
func (r *run) withBackupFile(name string, use func(io.Reader) error) error {
	if name == "-" {
		return use(r.in)
	}
	file, err := rootfile.Open(name, os.O_RDONLY, 0)
	if err != nil {
		return failed(exitUnavailable, err.Error())
	}
	defer file.Close()
	return use(file)
}

func restore(r *run) error {
	if r.DataDir == "" {
		return r.command.argumentError(r.tool, r.args, "--data-dir is required and must name a new or empty directory.")
	}
	return r.withBackupFile(r.args[0], func(from io.Reader) error {
		if err := rootfile.Renounce(); err != nil {
			return err
		}
		r.banner("Restoring a backup to %q ...", r.DataDir)
		if err := persistence.Restore(r.DataDir, from); err != nil {
			return failed(exitData, err.Error())
		}
		return nil
	})
}
