package admin

import (
	"net/http"
	"net/url"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
)

// exportDefinitions writes the definitions to a file.
func (r *run) exportDefinitions() error {
	path, err := r.definitionsPath()
	if err != nil {
		return err
	}
	raw, err := r.call(http.MethodGet, path, nil)
	if err != nil {
		return err
	}
	if err := ctl.WriteDefinitions(r.args[0], raw); err != nil {
		return failed("Could not write the definitions: %v", err)
	}
	return r.inform("Exported definitions for %s to \"%s\"", r.host, r.args[0])
}

// importDefinitions uploads definitions from a file.
func (r *run) importDefinitions() error {
	path, err := r.definitionsPath()
	if err != nil {
		return err
	}
	raw, err := rootfile.Read(r.args[0])
	if err != nil {
		return failed("Could not read the definitions: %v", err)
	}
	report, err := r.call(http.MethodPost, path+"?report=true", raw)
	if err != nil {
		return err
	}
	for _, line := range ctl.PrintImportWarnings(r.errOut, report) {
		if err := r.inform("%s", line); err != nil {
			return err
		}
	}
	// Host and file are swapped in RabbitMQ's script too.
	return r.inform("Uploaded definitions from \"%s\" to %s.", r.host, r.args[0])
}

// definitionsPath checks the arguments and returns the API path for all definitions, or for those
// of the selected virtual host.
func (r *run) definitionsPath() (string, error) {
	if len(r.args) != 1 {
		return "", usageError("Exactly one argument required: the file")
	}
	if vhost := r.settings["vhost"]; vhost != "" {
		return "/definitions/" + url.PathEscape(vhost), nil
	}
	return "/definitions", nil
}
