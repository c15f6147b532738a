package mgmt

import (
	"cmp"
	"encoding/json"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/mgmt/api"
)

// openAPI responds with an OpenAPI document that describes every route.
func (c *request) openAPI() error {
	if c.srv.opt.API.Restrictions.Reference {
		if err := c.login(); err != nil {
			return err
		}
	}
	paths := object{}
	for _, e := range c.srv.endpoints {
		paths = append(paths, field{e.path, e.pathItem()})
	}
	return c.respond(object{
		{"openapi", "3.1.0"},
		{"info", object{{"title", "Leveret's management API"}, {"version", broker.Version},
			{"description", "The HTTP API of RabbitMQ's management plugin, with Leveret extensions below /api/leveret. The extensions refuse unknown members and query parameters, null unless the type allows it, and an empty value unless its minLength, minItems or minProperties is 0. All lists accept the query parameters sort, sort_reverse and columns. Lists of queues, exchanges, connections, channels and virtual hosts, and those below /api/stream, also accept page, page_size, name and use_regex. With samples=kept, statistics samples have the timestamps at which they were taken instead of evenly spaced ones."}}},
		{"security", list{object{{"basic", list{}}}}},
		{"paths", paths},
		{"components", object{
			{"securitySchemes", object{{"basic", object{{"type", "http"}, {"scheme", "basic"}}}}},
			{"schemas", object{{"problem", object{{"type", "object"}, {"required", list{"error", "reason"}},
				{"properties", object{{"error", object{{"type", "string"}}}, {"reason", object{}},
					{"field", object{{"type", "string"}}}, {"text", object{{"type", "string"}}},
					{"messages", object{{"type", "integer"}}}}}}}}},
		}},
	})
}

var pathVariable = lazyregexp.New(`\{(\w+)\}`)

// pathItem returns the OpenAPI path item of an endpoint.
func (e *endpoint) pathItem() object {
	o := object{}
	var parameters list
	for _, name := range pathVariable().FindAllStringSubmatch(e.path, -1) {
		parameters = append(parameters, object{{"name", name[1]}, {"in", "path"}, {"required", true},
			{"schema", object{{"type", "string"}}}})
	}
	if parameters != nil {
		o = append(o, field{"parameters", parameters})
	}
	for _, method := range []string{http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete} {
		if r, ok := e.methods[method]; ok {
			o = append(o, field{strings.ToLower(method), r.operation()})
		}
	}
	return o
}

// defaultSuccessStatuses gives the possible success statuses of RabbitMQ's routes.
var defaultSuccessStatuses = map[string][]string{
	http.MethodGet: {"200"}, http.MethodPut: {"201", "204"}, http.MethodPost: {"200", "201", "204"},
	http.MethodDelete: {"204"},
}

func (r *route) successStatuses(d *operationSpec) []string {
	if r.isExtension() {
		return []string{d.status}
	}
	if strings.Contains(r.path, "/replicas/") && r.method == http.MethodDelete {
		return []string{"202"}
	}
	if strings.Contains(r.path, "/super-streams/") && r.method == http.MethodPut {
		return []string{"204"}
	}
	return defaultSuccessStatuses[r.method]
}

// operation returns the OpenAPI operation of a route.
func (r *route) operation() object {
	toID := strings.NewReplacer("/", "_", "{", "", "}", "", "-", "_", ".", "_")
	o := object{{"operationId", strings.ToLower(r.method) + toID.Replace(strings.TrimPrefix(r.path, "/api"))}}
	if r.access == accessPublic {
		o = append(o, field{"security", list{}})
	}
	d, isExtension := r.spec(), r.isExtension()
	var parameters list
	for _, p := range d.parameters {
		parameter := object{{"name", p.name}, {"in", "query"}, {"schema", p.value}}
		if p.name == headerParameter {
			parameter = append(parameter, field{"style", "form"}, field{"explode", true})
		}
		parameters = append(parameters, parameter)
	}
	if parameters != nil {
		o = append(o, field{"parameters", parameters})
	}
	if d.request != nil || !isExtension && (r.method == http.MethodPut || r.method == http.MethodPost) {
		o = append(o, field{"requestBody",
			object{{"content", object{{"application/json", object{{"schema", append(object{}, d.request...)}}}}}}})
	}
	responses := object{}
	for _, status := range r.successStatuses(&d) {
		responses = append(responses, field{status, d.successResponse()})
	}
	failure := object{{"description", "The request failed. The field reason gives the cause."},
		{"content", object{{"application/json", object{{"schema", object{{"$ref", "#/components/schemas/problem"}}}}}}}}
	if r.checksSeen() {
		responses = append(responses, field{"409", object{{"description", "The error count_changed means that more " +
			"messages would be removed than seen_messages allows, and the field messages has their number. " +
			"count_unknown means that they could not be counted."}, failure[1]}})
	}
	return append(o, field{"responses", append(responses, field{"400", failure}, field{"401", failure},
		field{"404", failure}, field{"default", failure})})
}

// operationSpec describes the input and the output of a route. Below /api/leveret, checkInput refuses the input that
// it does not describe. RabbitMQ's endpoints are described in RabbitMQ's documentation.
type operationSpec struct {
	parameters object // the schema of each query parameter
	request    object // schema of the request body; nil if there is none
	status     string // of an extension's success
	response   object // schema of the response body; nil if there is none
	mediaType  string // of the response
}

// headerParameter stands for the query parameters of api.Headers.
const headerParameter = "header"

// routeNote has what the handler of a route does not tell about it.
type routeNote struct {
	in, out   any    // values of the types, for a handler that reads the request or responds itself
	status    int    // of a success; the default is 200 with a body, and 204 without
	mediaType string // of the response, unless it is JSON
}

// These describe what Leveret adds to RabbitMQ's routes, whose handlers parse their requests as leniently as RabbitMQ.
type (
	importQuery struct {
		DryRun           bool `query:"dry_run"`
		ForTest          bool `query:"for_test"`
		PauseRemoteLinks bool `query:"pause_remote_links"`
		Prune            bool `query:"prune"`
		Report           bool `query:"report"`
	}
	parameterQuery struct {
		HideSecrets bool `query:"hide_secrets"`
	}
	partialPutQuery struct {
		Only     string `query:"only"`
		IfAbsent bool   `query:"if_absent"`
	}
	superStreamBody struct {
		Partitions  int             `json:"partitions,omitzero"`
		BindingKeys string          `json:"binding-keys,omitzero"`
		Arguments   json.RawMessage `json:"arguments,omitzero" type:"object"`
	}
)

const eventStreamType = "text/event-stream"

// routeNotes is read-only.
var routeNotes = map[string]routeNote{
	"POST /api/definitions":                          {in: importQuery{}},
	"POST /api/definitions/{vhost}":                  {in: importQuery{}},
	"POST /api/all-configuration":                    {in: importQuery{}},
	"GET /api/parameters":                            {in: parameterQuery{}},
	"GET /api/parameters/{component}":                {in: parameterQuery{}},
	"GET /api/parameters/{component}/{vhost}":        {in: parameterQuery{}},
	"GET /api/parameters/{component}/{vhost}/{name}": {in: parameterQuery{}},
	"PUT /api/users/{user}":                          {in: partialPutQuery{}},
	"PUT /api/vhosts/{vhost}":                        {in: partialPutQuery{}},
	"PUT /api/stream/super-streams/{vhost}/{name}":   {in: superStreamBody{}},

	"POST /api/leveret/queues/{vhost}/{queue}/redrive-edited": {status: http.StatusAccepted},

	"POST /api/leveret/queues/{vhost}/{queue}/redrive": {status: http.StatusAccepted},
	"POST /api/leveret/queues/{vhost}/{queue}/move":    {status: http.StatusAccepted},
	"POST /api/leveret/queues/{vhost}/{queue}/attach":  {status: http.StatusAccepted},
	"GET /api/leveret/checks/initial-sync":             {out: api.Health{}},
	"GET /api/leveret/checks/seen-messages":            {out: api.Health{}},
	"GET /api/leveret/openapi.json":                    {out: json.RawMessage{}},
	"GET /api/leveret/backup":                          {mediaType: tarType},
	"GET /api/leveret/profile":                         {mediaType: "application/octet-stream"},
	"GET /api/leveret/live":                            {mediaType: eventStreamType},
	"GET /api/leveret/logs":                            {mediaType: eventStreamType},
	"GET /api/leveret/watch":                           {mediaType: eventStreamType},
}

func (r *route) note() routeNote { return routeNotes[r.method+" "+r.path] }

func (r *route) spec() operationSpec {
	note := r.note()
	d := operationSpec{status: "204", mediaType: cmp.Or(note.mediaType, "application/json")}
	in, out := r.types()
	if in = cmp.Or(in, reflect.TypeOf(note.in)); in != nil {
		if d.parameters = parameterSchemas(in); len(d.parameters) < len(api.Fields(in)) {
			d.request = schemaOf(in)
		}
	}
	if out = cmp.Or(out, reflect.TypeOf(note.out)); out != nil {
		if t, ok := reflect.New(pointee(out)).Interface().(table); ok {
			out = t.bodyType()
		}
		d.response = schemaOf(out)
	}
	if note.mediaType == eventStreamType {
		d.response = object{{"type", "string"}}
	} else if note.mediaType != "" {
		d.response = object{{"type", "string"}, {"format", "binary"}}
	}
	switch {
	case note.status != 0:
		d.status = strconv.Itoa(note.status)
	case d.response != nil:
		d.status = "200"
	}
	if r.checksSeen() {
		d.parameters = append(d.parameters, parameterSchemas(reflect.TypeFor[api.Seen]())...)
	}
	return d
}

// successResponse returns the OpenAPI response for a successful request.
func (d *operationSpec) successResponse() object {
	o := object{{"description", "Success."}}
	if d.response != nil {
		o = append(o, field{"content", object{{d.mediaType, object{{"schema", d.response}}}}})
	}
	return o
}
