package mgmt

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
)

// A request below /api/leveret must match its operationSpec before its handler runs. A handler that ignored a misspelt,
// null or empty value would select more than the user has asked for, or turn a dry run into a real one. This file
// checks names, nulls and emptiness, and http_decode.go types and ranges. RabbitMQ's routes ignore what they do not
// know, because its clients send back what they have read.

const extensionPrefix = "/api/leveret/"

func (r *route) isExtension() bool { return strings.HasPrefix(r.path, extensionPrefix) }

// checkInput refuses a request to an extension that has anything that its handler would ignore, and any
// dry run that would be real.
func (r *route) checkInput(c *request) error {
	if !r.isExtension() && r.method != http.MethodGet && c.query.Has("dry_run") && r.note().in != (importQuery{}) {
		return badField("dry_run", "is not supported by this endpoint, so nothing was changed")
	}
	// A node passes on a client's change as it is, and an older node has not checked it. It writes its other requests.
	if !r.isExtension() || c.peer != nil && (r.method == http.MethodGet || r.inCluster == nil) {
		return nil
	}
	spec := r.spec()
	if err := r.checkQuery(c, &spec); err != nil || r.method == http.MethodGet {
		return err
	}
	if _, err := c.object(); err != nil { // it also limits the depth
		return err
	}
	raw := trimBody(c.body)
	if len(raw) == 0 || spec.request == nil && string(raw) == "null" {
		return nil
	}
	if spec.request == nil {
		spec.request = schemaOf(reflect.TypeFor[struct{}]())
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	return checkValue(d, "", spec.request)
}

func (r *route) checkQuery(c *request, spec *operationSpec) error {
	known := spec.parameters
	if r.method == http.MethodGet {
		known = append(known, parameterSchemas(reflect.TypeFor[api.Columns]())...)
		if member(spec.response, "type") == "array" {
			known = append(known, parameterSchemas(reflect.TypeFor[api.ListQuery]())...)
		}
	}
	_, takesHeaders := known.get(headerParameter)
	known = slices.DeleteFunc(known, func(f field) bool { return f.name == headerParameter })
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		schema, isKnown := member(known, name).(object)
		switch value := c.query.Get(name); {
		case len(c.query[name]) > 1:
			return badField(shorten(name), "must be given once")
		case takesHeaders && strings.HasPrefix(name, headerParameter+"."):
		case !isKnown:
			return unknownName(name, "query parameter", known)
		case member(schema, "type") == "boolean" && value != "true" && value != "false":
			return badField(name, "must be true or false")
		case value == "" && !allowsEmpty(schema):
			return badField(name, mustNotBeEmpty)
		}
	}
	return nil
}

const mustNotBeEmpty = "must not be empty; give a value, or omit it"

// checkValue checks the next value of valid JSON, whose path is at. A nil schema, which the contents of a free-form
// object have, refuses only duplicate members.
func checkValue(d *json.Decoder, at string, schema object) error {
	token, err := d.Token()
	isEmpty := token == ""
	switch token {
	case json.Delim('{'):
		isEmpty, err = !d.More() && at != "", checkMembers(d, at, schema)
	case json.Delim('['):
		isEmpty, err = !d.More(), checkItems(d, at, schema)
	}
	switch types, _ := member(schema, "type").(list); {
	case err != nil || schema == nil:
		return err
	case token == nil && at == "":
		return badRequest("the request body must be an object, not null")
	case token == nil && !slices.Contains(types, "null"):
		return badField(at, "must not be null; give a value, or omit it")
	case isEmpty && !allowsEmpty(schema):
		return badField(at, mustNotBeEmpty)
	}
	return nil
}

// checkMembers reads the rest of an object.
func checkMembers(d *json.Decoder, at string, schema object) error {
	known, isClosed := member(schema, "properties").(object)
	for seen := map[string]bool{}; d.More(); {
		token, err := d.Token()
		if err != nil {
			return err
		}
		name, _ := token.(string)
		path := strings.TrimPrefix(at+"."+shorten(name), ".")
		inner, isKnown := member(known, name).(object)
		switch {
		case seen[name]:
			return badField(path, "must be given once")
		case isClosed && !isKnown:
			return unknownName(path, "member", known)
		}
		if seen[name] = true; schema == nil { // paths that grow with the depth would multiply the size of the request
			path = at
		}
		if err := checkValue(d, path, inner); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

// checkItems reads the rest of an array.
func checkItems(d *json.Decoder, at string, schema object) error {
	items, _ := member(schema, "items").(object)
	for i := 0; d.More(); i++ {
		path := at
		if items != nil { // a free-form array may be long
			path = fmt.Sprintf("%s[%d]", at, i)
		}
		if err := checkValue(d, path, items); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

func unknownName(path, what string, known object) error {
	var names []string
	for _, f := range known {
		names = append(names, f.name)
	}
	if names == nil {
		return badField(shorten(path), "is an unknown "+what+"; this endpoint takes none")
	}
	return badField(shorten(path), "is an unknown "+what+"; use "+strings.Join(names, ", "))
}

// shorten limits a name that an error repeats.
func shorten(name string) string { return fmt.Sprintf("%.64s", name) }
