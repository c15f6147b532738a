package mgmt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/bom"
	"github.com/leveretmq/leveret/service/link"
)

func (c *request) definitions() error { return c.export(c.broker().Export()) }

func (c *request) vhostDefinitions() error {
	d, err := c.broker().ExportVHost(c.vhost())
	if err != nil {
		return badRequest("vhost_not_found")
	}
	return c.export(d)
}

// export responds with definitions. The query parameter "columns" can select sections.
func (c *request) export(d broker.Definitions) error {
	c.audit(broker.DefinitionsExported, "", broker.Uncounted)
	if name := c.query.Get("download"); name != "" {
		c.w.Header().Set("Content-Disposition",
			"attachment; filename="+mime.QEncoding.Encode("utf-8", strings.Map(dropUnsafeFilenameRune, name)))
	}
	return c.streamJSON(func(js *jsonStream) error {
		return js.writeSections(reflect.ValueOf(d), c.query.Get("columns"))
	})
}

// writeSections writes the fields of a struct as JSON, in declaration order, which is RabbitMQ's
// order. Lists are streamed element by element.
func (js *jsonStream) writeSections(d reflect.Value, columns string) error {
	js.b = append(js.b, '{')
	for i, n := 0, 0; i < d.NumField(); i++ {
		name, option, _ := strings.Cut(d.Type().Field(i).Tag.Get("json"), ",")
		if option != "" && d.Field(i).IsZero() || columns != "" && !slices.Contains(strings.Split(columns, ","), name) {
			continue
		}
		js.b = appendField(js.b, name, n)
		n++
		if err := js.writeSection(d.Field(i)); err != nil || js.done {
			return err
		}
	}
	js.b = append(js.b, '}')
	return nil
}

func (js *jsonStream) writeSection(v reflect.Value) (err error) {
	if v.Kind() != reflect.Slice {
		js.b, err = appendMarshaled(js.b, v)
		return err
	}
	js.b = append(js.b, '[')
	for i := range v.Len() {
		if i > 0 {
			js.b = append(js.b, ',')
		}
		if js.b, err = appendMarshaled(js.b, v.Index(i)); err != nil {
			return err
		}
		if js.isFull() && !js.flush() {
			return nil
		}
	}
	js.b = append(js.b, ']')
	return nil
}

func appendMarshaled(b []byte, v reflect.Value) ([]byte, error) {
	raw, err := json.Marshal(v.Interface())
	return append(b, raw...), err
}

// dropUnsafeFilenameRune is a strings.Map function that removes characters that must not appear in
// a file name.
func dropUnsafeFilenameRune(r rune) rune {
	if r < ' ' || strings.ContainsRune(`"\/;,`, r) {
		return -1
	}
	return r
}

// importDefinitions imports into the virtual host in the path, or into the whole broker if the path
// has none.
func (c *request) importDefinitions() error {
	raw := json.RawMessage(bom.Trim(c.body))
	if forTest, err := c.queryBool("for_test"); err != nil {
		return err
	} else if forTest {
		return c.importForTest(raw)
	}
	if err := cmp.Or(c.checkVHost(), c.checkImport(c.vhost(), raw)); err != nil {
		return err
	}
	dry, dryErr := c.isDryRun()
	pauses, pauseErr := c.queryBool("pause_remote_links")
	wantsReport, reportErr := c.queryBool("report")
	prunes, pruneErr := c.queryBool("prune")
	if err := cmp.Or(dryErr, pauseErr, reportErr, pruneErr); err != nil {
		return err
	}
	var plan broker.ImportPlan
	if dry || prunes || pauses || c.seen.IsSet {
		var err error
		if plan, err = c.planImport(raw, prunes); err != nil {
			return c.respondImport(err)
		}
	}
	if dry {
		return c.respondImportPlan(&plan)
	} else if plan.PruneRefused != "" {
		return &apiError{http.StatusBadRequest, "prune_refused", plan.PruneRefused}
	}
	count := func() (int, string, error) { return c.countRemovals(changesByVHost(&plan)) }
	if err := c.checkSeen(count); err != nil {
		return c.respondImport(err)
	}
	o := broker.ImportOptions{VHost: c.vhost(), Removals: plan.Removals}
	if pauses {
		for _, s := range link.RemoteSources(&plan) {
			o.Pauses = append(o.Pauses, s.ParameterName)
		}
	}
	report, err := c.broker().ImportWith(c.importContext(), raw, o)
	if c.refreshLinks(); err != nil {
		return c.respondImport(err)
	}
	return c.respondImportReport(report, wantsReport)
}

// planImport refuses to prune a binding that the user may not delete. An administrator needs no permissions to delete
// policies and schedules.
func (c *request) planImport(raw json.RawMessage, prunes bool) (broker.ImportPlan, error) {
	if !prunes {
		return c.broker().PlanImport(c.r.Context(), c.vhost(), raw)
	}
	plan, err := c.broker().PlanPruning(c.r.Context(), c.vhost(), raw)
	if err != nil {
		return plan, err
	}
	sessions := map[string]*broker.Session{}
	for _, bd := range plan.Removals.Bindings {
		if sessions[bd.VHost] == nil {
			s, err := c.sessionIn(bd.VHost, nil)
			if err != nil {
				return plan, notAuthorised(fmt.Sprintf("user '%s' needs permissions in virtual host '%s' to prune bindings",
					c.user.Name(), bd.VHost))
			}
			defer s.Close()
			sessions[bd.VHost] = s
		}
		if err := sessions[bd.VHost].CheckUnbind(bd); err != nil {
			return plan, notAuthorised("cannot prune a binding: " + err.Error())
		}
	}
	return plan, nil
}

// Proxies limit the headers of a response to as little as 4 KiB.
const maxWarningHeaders, maxWarningHeaderBytes = 5, 500

// respondImportReport has a body only on request, because RabbitMQ responds with 204 even if it skips definitions.
func (c *request) respondImportReport(report broker.ImportReport, wantsBody bool) error {
	if wantsBody {
		text, err := json.Marshal(report)
		if err != nil {
			return err
		}
		return c.respond(json.RawMessage(text))
	}
	if h := c.w.Header(); len(report.Warnings) > 0 {
		h.Set("Leveret-Import-Skipped", strconv.Itoa(report.CountSkipped()))
		h.Set("Leveret-Import-Warnings", strconv.Itoa(len(report.Warnings)))
		for _, w := range report.Warnings[:min(len(report.Warnings), maxWarningHeaders)] {
			text := strconv.QuoteToASCII(strings.ReplaceAll(w.String(), `"`, "'"))
			h.Add("Leveret-Import-Warning", text[1:min(len(text)-1, maxWarningHeaderBytes)])
		}
	}
	return c.respondNoContent()
}

// isDryRun reports whether the client wants only a plan of the import. An invalid value is an
// error, so that a typo does not start a real import.
func (c *request) isDryRun() (bool, error) { return c.queryBool("dry_run") }

func (c *request) queryBool(name string) (bool, error) {
	switch c.query.Get(name) {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}
	if c.query.Has(name) {
		return false, badField(name, "must be true or false")
	}
	return false, nil
}

// respondImportPlan responds with the changes that an import would make.
func (c *request) respondImportPlan(p *broker.ImportPlan) error {
	impact, err := c.importImpact(p)
	if err != nil {
		return err
	}
	sources := []object{}
	for _, s := range link.RemoteSources(p) {
		sources = append(sources, object{{"component", s.Component}, {"vhost", s.VHost}, {"name", s.Name},
			{"brokers", s.Brokers}, {"queue", orNull(s.Queue)}, {"exchange", orNull(s.Exchange)}})
	}
	own := []broker.PlannedChange{}
	if !c.user.IsExternal() && !c.user.IsOperator() { // a stored user of the same name is someone else
		own = append(own, p.UserChanges[c.user.Name()]...)
	}
	text, err := json.Marshal(struct {
		*broker.ImportPlan
		Impact      json.RawMessage        `json:"impact"`
		RemoteLinks json.RawMessage        `json:"remote_links"`
		OwnChanges  []broker.PlannedChange `json:"own_changes"`
	}{p, appendJSON(nil, impact), appendJSON(nil, sources), own})
	if err != nil {
		return err
	}
	return c.respond(json.RawMessage(text))
}

// importContext returns a context that ends at shutdown, but not when the client disconnects,
// because a partial import is useless.
func (c *request) importContext() context.Context {
	return broker.WithActor(c.srv.shutdownCtx, c.user.Name())
}

// respondImport completes an import. An object that was not found is an error in the definitions,
// so the status is 400 instead of 404.
func (c *request) respondImport(err error) error {
	var e *broker.Error
	if errors.As(err, &e) && e.Kind == broker.NotFound && e.Code != "" {
		return errors.Join(badRequest(list{e.Code, e.Subject}), err) // err may have a location
	}
	return c.respondChange(err)
}

// maxFormFields limits the fields before the file.
const maxFormFields = 100

// extractUpload returns the request body, or the field "file" of a multipart form.
func (c *request) extractUpload() ([]byte, error) {
	kind, options, err := mime.ParseMediaType(c.r.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/form-data" {
		return c.body, nil
	}
	form := multipart.NewReader(bytes.NewReader(c.body), options["boundary"])
	for range maxFormFields {
		part, err := form.NextPart()
		if err != nil {
			return nil, uploadError(err)
		}
		if len(part.Header.Get("Content-Disposition")) > maxHeaderBytes {
			return nil, tooLarge("a field of the form has a header of more than %d bytes", maxHeaderBytes)
		}
		if part.FormName() != "file" {
			continue
		}
		if c.srv.opt.API.Restrictions.Uploads && !strings.HasSuffix(strings.ToLower(part.FileName()), ".json") {
			return nil, badRequest("the name of the definitions file must end in .json")
		}
		raw, err := io.ReadAll(part)
		if err != nil {
			return nil, uploadError(err)
		}
		return raw, nil
	}
	return nil, tooLarge("the form has more than %d fields; send only the field \"file\"", maxFormFields)
}

func uploadError(err error) error {
	return badRequest(fmt.Sprintf("the form has no field \"file\": %.200v", err))
}
