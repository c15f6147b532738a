package mgmt

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/persistence"
	"github.com/leveretmq/leveret/service/backup"
)

// backupWriteTimeout is how long a client may take to read one chunk of a backup. A running backup
// delays the cleaning of the message store.
const backupWriteTimeout = time.Minute

const (
	tarType        = "application/x-tar"
	noDataToBackUp = "cannot back up this node: it runs in memory and has no data directory"
)

// backup streams the node's data as a tar file. An error after the first byte aborts the response,
// so that the client sees a truncated file.
func (c *request) backup() error {
	if c.srv.opt.Node.Backup == nil {
		return badRequest(noDataToBackUp)
	}
	w := &backupWriter{w: c.w, ctrl: http.NewResponseController(c.w), contentType: tarType}
	err := c.srv.opt.Node.Backup(c.r.Context(), w)
	if w.started {
		c.audit(broker.BackupExported, "", broker.Uncounted, "scope", "node", "error", err)
	}
	switch {
	case err == nil:
		return nil
	case !w.started:
		return badRequest(err.Error())
	case errors.As(err, new(*backup.CorruptError)):
		c.srv.opt.Logger.Error("backup failed", "err", err)
		w.abort(err)
	}
	c.srv.opt.Logger.Error("backup failed; the client received a truncated file", "err", err)
	panic(http.ErrAbortHandler)
}

// backUpCluster responds with a backup file, or with the result of an upload. With progress=true, lines of progress
// precede that result. An error after the first byte appends a line with the cause, and aborts the response.
func (c *request) backUpCluster(in *api.BackupRequest) (*api.StoredBackup, error) {
	if c.srv.opt.Backups == nil {
		return nil, badRequest(noDataToBackUp)
	}
	r := backup.Request{Store: in.Store, Recipients: in.Recipients, Unencrypted: in.Unencrypted}
	w := &backupWriter{w: c.w, ctrl: http.NewResponseController(c.w), contentType: tarType}
	inLines := r.Store != "" && in.Progress
	if inLines {
		w.contentType = "application/x-ndjson"
	}
	m, err := c.srv.opt.Backups.BackUpCluster(c.r.Context(), r, w, func(bytes, total int64) error {
		if bytes == 0 {
			c.w.Header().Set("Leveret-Backup-Bytes", strconv.FormatInt(total, 10))
		}
		if inLines {
			return w.writeLine(tree(api.BackupProgress{Bytes: bytes, TotalBytes: total}))
		}
		return nil
	})
	if err == nil || w.started {
		c.audit(broker.BackupExported, "", broker.Uncounted, "scope", "cluster", "store", r.Store, "error", err)
	}
	switch {
	case err != nil && w.started:
		w.abort(err)
	case errors.As(err, new(*backup.CorruptError)):
		return nil, &apiError{http.StatusInternalServerError, "corrupt_data", err.Error()}
	case errors.As(err, new(backup.RequestError)):
		return nil, badRequest(err.Error())
	case errors.Is(err, persistence.ErrBackupInProgress):
		return nil, &apiError{http.StatusConflict, "conflict", err.Error()}
	case err != nil:
		return nil, unavailable(err.Error())
	case inLines:
		_ = w.writeLine(tree(api.StoredBackup{ID: m.ID, Bytes: m.Size()})) // the client has disconnected
	case r.Store != "":
		return &api.StoredBackup{ID: m.ID, Bytes: m.Size()}, nil
	}
	return nil, errResponded
}

// backupWriter extends the write deadline for each chunk, so that a backup can take any time as
// long as the client keeps reading.
type backupWriter struct {
	w           http.ResponseWriter
	ctrl        *http.ResponseController
	contentType string
	started     bool
}

// Write sends a chunk, and the headers before the first one.
func (w *backupWriter) Write(b []byte) (int, error) {
	if !w.started {
		w.started = true
		w.w.Header().Set("Content-Type", w.contentType)
		w.w.Header().Set("Cache-Control", "no-store")
	}
	if err := w.ctrl.SetWriteDeadline(time.Now().Add(backupWriteTimeout)); err != nil {
		return 0, err
	}
	return w.w.Write(b)
}

// abort ends the response with a line that has the cause.
func (w *backupWriter) abort(cause error) {
	code := "service_unavailable"
	if errors.As(cause, new(*backup.CorruptError)) {
		code = "corrupt_data"
	}
	_ = w.writeLine(object{{"error", code}, {"reason", cause.Error()}}) // the log has it too
	panic(http.ErrAbortHandler)
}

// writeLine sends v immediately, on a line of its own.
func (w *backupWriter) writeLine(v any) error {
	var line []byte
	if w.contentType == tarType {
		line = append(line, '\n')
	}
	if _, err := w.Write(append(appendJSON(line, v), '\n')); err != nil {
		return err
	}
	return w.ctrl.Flush()
}
