package mgmt

import (
	"cmp"
	"net/http"
	"reflect"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/units"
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

// operationSpec holds the details of a Leveret extension that the route table lacks. checkInput refuses
// the input that it does not describe. RabbitMQ's endpoints are described in RabbitMQ's documentation.
type operationSpec struct {
	query      string // query parameters, as "name:type ..."
	request    object // schema of the request body; nil if there is none
	status     string // success status; empty means the method's default
	response   object // schema of the response body; nil if there is none
	mediaType  string // of the response; empty means JSON
	parameters object // the schema of each query parameter
	wildcard   bool   // the query also accepts header.NAME
}

// objectSchema returns the schema of an object whose members are all required. fields has the form
// "name:type ...", where a "?" after the type also allows null, and a "*" allows an empty value in a
// request. The type "time" is one of package units. extra adds members with nested schemas.
func objectSchema(fields string, extra ...field) object {
	names, properties := list{}, object{}
	for _, f := range strings.Fields(fields) {
		name, kind, _ := strings.Cut(f, ":")
		names = append(names, name)
		properties = append(properties, field{name, typeSchema(kind)})
	}
	for _, f := range extra {
		names = append(names, f.name)
	}
	return object{{"type", "object"}, {"required", names}, {"properties", append(properties, extra...)},
		{"additionalProperties", false}}
}

func typeSchema(kind string) object {
	name := strings.TrimRight(kind, "?*")
	schema := object{{"type", name}}
	switch {
	case name == "time":
		schema = object{{"type", list{"integer", "string"}}, {"description", "Must be " + units.TimeSyntax + "."}}
	case strings.Contains(kind, "?"):
		schema = object{{"type", list{name, "null"}}}
	}
	if strings.Contains(kind, "*") {
		schema = append(schema, field{emptyKeywords[name], 0})
	}
	return schema
}

func arraySchema(items object) object { return object{{"type", "array"}, {"items", items}} }

// withoutRequired makes all members of a result of objectSchema optional.
func withoutRequired(o object) object {
	return append(object{}, o[0], o[2], o[3])
}

func anySchema() object { return object{} }

// headerParameter stands for the query parameters of api.Headers.
const headerParameter = "header"

// routeNote has what the handler of a route does not tell about it.
type routeNote struct {
	in, out   any    // values of the types, for a handler that reads the request or responds itself
	status    int    // of a success; the default is 200 with a body, and 204 without
	mediaType string // of the response, unless it is JSON
}

// routeNotes is read-only.
var routeNotes = map[string]routeNote{
	"POST /api/leveret/queues/{vhost}/{queue}/redrive": {status: http.StatusAccepted},
	"POST /api/leveret/queues/{vhost}/{queue}/move":    {status: http.StatusAccepted},
	"POST /api/leveret/queues/{vhost}/{queue}/attach":  {status: http.StatusAccepted},
}

func (r *route) note() routeNote { return routeNotes[r.method+" "+r.path] }

func (r *route) spec() operationSpec {
	note := r.note()
	d := operationSpec{mediaType: note.mediaType}
	in, out := r.types()
	if in = cmp.Or(in, reflect.TypeOf(note.in)); in != nil {
		if d.parameters = parameterSchemas(in); len(d.parameters) < len(api.Fields(in)) {
			d.request = schemaOf(in)
		}
	}
	status := http.StatusNoContent
	if out = cmp.Or(out, reflect.TypeOf(note.out)); out != nil {
		if t, ok := reflect.Zero(out).Interface().(table); ok {
			out = t.bodyType()
		}
		d.response, status = schemaOf(out), http.StatusOK
	}
	d.status = strconv.Itoa(cmp.Or(note.status, status))
	if in == nil && out == nil {
		d, _ = specFor(allExtensionSpecs(), r.method, r.path)
		d.parameters = member(objectSchema(d.query), "properties").(object)
		if d.wildcard {
			d.parameters = append(d.parameters, field{headerParameter, schemaOf(headersType)})
		}
		if d.status == "" && d.response != nil {
			d.status = "200"
		}
		d.status = cmp.Or(d.status, "204")
	}
	if r.checksSeen() {
		d.parameters = append(d.parameters, parameterSchemas(reflect.TypeFor[api.Seen]())...)
	}
	return d
}

// specFor returns the details of a route. ok reports whether the route is a Leveret extension.
func specFor(extensions map[string]operationSpec, method, path string) (d operationSpec, ok bool) {
	rest, ok := strings.CutPrefix(path, extensionPrefix)
	if !ok {
		if rest, ok := strings.CutPrefix(path, "/api/stream/"); ok {
			d = streamSpecs()[method+" "+rest]
		}
		if method == http.MethodPost && strings.HasPrefix(path, "/api/definitions") {
			d.query = "dry_run:boolean pause_remote_links:boolean report:boolean"
		}
		if method == http.MethodGet && strings.HasPrefix(path, "/api/parameters") {
			d.query = "hide_secrets:boolean"
		}
		if method == http.MethodPut && (path == "/api/users/{user}" || path == "/api/vhosts/{vhost}") {
			d.query = "only:string if_absent:boolean"
		}
		if path == "/api/connections/{connection}/sessions" {
			d.response = sessionsSchema("")
		}
		return d, false
	}
	d, ok = extensions[method+" "+rest]
	return d, ok
}

// extensionSpecs describes the endpoints below /api/leveret, keyed by method and relative path.
func extensionSpecs() map[string]operationSpec {
	const queue, exchange = "queues/{vhost}/{queue}", "exchanges/{vhost}/{exchange}"
	stringList := arraySchema(typeSchema("string"))
	job, session := redriveJobSchema(), loginSessionSchema()
	groups, detailed, group, moves := kafkaGroupSchemas()
	return withScheduleSpecs(withLinkSpecs(withTopicSpecs(withTransactionSpecs(withZoneSpecs(map[string]operationSpec{
		"GET kafka/groups":                        {response: groups},
		"GET kafka/groups/{vhost}":                {query: "details:boolean", response: detailed},
		"GET kafka/groups/{vhost}/{group}":        {response: group},
		"DELETE kafka/groups/{vhost}/{group}":     {},
		"POST kafka/groups/{vhost}/{group}/reset": {status: "200", request: groupResetSchema(), response: moves},

		"GET mqtt/retained/{vhost}": {query: "filter:string* after:string* limit:integer truncate:integer",
			response: retainedSchema()},
		"DELETE mqtt/retained/{vhost}": {query: "filter:string dry_run:boolean", status: "200",
			response: objectSchema("deleted:integer refused:integer dry_run:boolean")},

		"GET queues/{vhost}/{queue}/lost-messages":    {response: arraySchema(objectSchema("first_offset:integer end_offset:integer"))},
		"DELETE queues/{vhost}/{queue}/lost-messages": {query: "first_offset:integer end_offset:integer"},

		"GET faults/{vhost}": faultsSpec(),
		"POST clock/advance": {request: objectSchema("ms:integer"), status: "200", response: objectSchema("now:integer offset_ms:integer")},

		"GET openapi.json":  {response: anySchema()},
		"GET import-report": {response: objectSchema("imported:object? warnings:array? schedules:array?")},
		"GET backup":        {response: object{{"type", "string"}, {"format", "binary"}}, mediaType: "application/x-tar"},
		"GET profile":       {query: "seconds:integer", response: object{{"type", "string"}, {"format", "binary"}}, mediaType: "application/octet-stream"},
		"POST session":      {request: objectSchema("username:string* password:string*"), status: "200", response: session},
		"GET session":       {response: session},
		"DELETE session":    {query: "provider:boolean"},
		"DELETE logins":     {},
		"GET sign-on":       {response: objectSchema("passwords:boolean idp_initiated:boolean", field{"ways", arraySchema(objectSchema("name:string label:string"))})},
		"GET watch": {query: "vhost:string name:string* use_regex:boolean show:string breakdown:boolean sort:string desc:integer from:integer limit:integer queue:string once:boolean",
			response: typeSchema("string"), mediaType: "text/event-stream"},
		"GET archive":                   archiveSpec(),
		"POST archive/resume":           resumeArchiveSpec(),
		"GET state-queues":              {response: arraySchema(objectSchema("vhost:string name:string type:string leader:string", field{"members", stringList}, field{"online", stringList}))},
		"GET checks/seen-messages":      {response: objectSchema("status:string")},
		"GET checks/initial-sync":       {response: objectSchema("status:string")},
		"POST policies/{vhost}/preview": policyPreviewSpec(),
		"POST policies/{vhost}/impact":  policyImpactSpec(),
		"POST permissions/{vhost}/preview": {request: objectSchema("pattern:string*"), status: "200",
			response: objectSchema("queues:integer exchanges:integer", field{"names", stringList})},
		"GET vhosts/{vhost}/defaults": {response: objectSchema("queue_type:string")},
		"POST " + queue + "/republish": {status: "200", response: objectSchema("routed:boolean"),
			request: withoutRequired(objectSchema("seq:integer checksum:string? exchange:string* routing_key:string* payload:string* payload_encoding:string properties:object* headers:object*"))},
		"GET dead-letters/{vhost}": {response: arraySchema(objectSchema("queue:string exchange:string routing_key:string?", field{"targets", stringList}))},
		"GET live":                 {response: typeSchema("string"), mediaType: "text/event-stream"},
		"GET arguments": {response: arraySchema(objectSchema("name:string policy:string? for:string kind:string least:integer? most:integer? effect:boolean text:string",
			field{"types", stringList}, field{"choices", stringList}))},
		"GET logs": {query: "level:string", response: typeSchema("string"), mediaType: "text/event-stream"},
		"GET connections/{connection}/subscriptions": {response: subscriptionsSchema()},
		"GET amqp10/sessions": {response: sessionsSchema("connection_name:string container_id:string user:string " +
			"vhost:string node:string")},
		"DELETE consumers/{vhost}/{channel}/{tag}": {},
		"PUT alarms/{alarm}":                       {status: "204"},
		"DELETE alarms/{alarm}":                    {},
		"GET unroutable/{vhost}":                   {response: arraySchema(objectSchema("exchange:string routing_key:string mandatory:boolean count:integer first_at:integer last_at:integer", field{"headers", stringList}))},
		"DELETE unroutable/{vhost}":                {},
		"POST " + exchange + "/route": {request: withoutRequired(objectSchema("routing_key:string* headers:object*")), status: "200",
			response: objectSchema("", field{"queues", stringList}, field{"exchanges", stringList},
				field{"via", arraySchema(objectSchema("queue:string exchange:string routing_key:string properties_key:string"))})},
		"GET " + exchange + "/delayed": {query: "limit:integer", response: objectSchema("total:integer", field{"items", arraySchema(objectSchema("id:integer due_at:integer"))})},
		"GET " + exchange + "/parked": {query: "limit:integer", response: objectSchema("total:integer",
			field{"items", arraySchema(objectSchema("due_at:integer routing_key:string payload_bytes:integer reason:string"))})},
		"DELETE " + exchange + "/parked":       {},
		"DELETE " + exchange + "/delayed/{id}": {},
		"POST " + exchange + "/delayed/{id}":   {status: "204"},
		"GET " + queue + "/messages": {query: "state:string after:integer from:string limit:integer truncate:integer text:string id:string queue:string", wildcard: true,
			response: withFindFields(objectSchema("next:integer? scanned:integer", field{"items", browsedItemsSchema()}))},
		"DELETE " + queue + "/messages":      {query: "id:string held:string", status: "200", response: cancelSchema()},
		"GET " + queue + "/scheduled":        {query: "limit:integer truncate:integer", response: objectSchema("total:integer", field{"items", browsedItemsSchema()})},
		"GET " + queue + "/groups":           groupsSpec(),
		"PUT " + queue + "/pause":            {status: "204"},
		"PUT " + queue + "/resume":           {status: "204"},
		"GET " + queue + "/redrive":          {response: arraySchema(job)},
		"POST " + queue + "/redrive":         {request: redriveRequestSchema(), status: "202", response: objectSchema("id:integer")},
		"GET " + queue + "/redrive/{job}":    {response: job},
		"DELETE " + queue + "/redrive/{job}": {},

		"GET " + queue + "/tasks":                tasksSpec(),
		"GET " + queue + "/tasks/totals":         taskTotalsSpec(),
		"POST " + queue + "/messages/reschedule": rescheduleSpec(),
		"POST backup/cluster":                    clusterBackupSpec(),

		"GET " + queue + "/move":    {response: objectSchema("node:string? moving_to:string? phase:string? messages:integer? messages_copied:integer?")},
		"POST " + queue + "/move":   {request: objectSchema("node:string"), status: "202"},
		"DELETE " + queue + "/move": {},
		"GET " + queue + "/replicas": {response: arraySchema(objectSchema("role:string node:string membership:string? epoch:integer? " +
			"offset:integer? committed_offset:integer? first_offset:integer? readers:integer? segments:integer?"))},
		"POST " + queue + "/replicas/restart": {request: withoutRequired(objectSchema("node:string*")), status: "200", response: objectSchema("leader:string")},
		"POST " + queue + "/flush-export":     flushExportSpec(),
		"POST " + queue + "/reset-offset":     {request: objectSchema("reference:string")},
	})))))
}

const policyMembers = "name:string* pattern:string* apply-to:string priority:integer definition:object*"

func policyPreviewSpec() operationSpec {
	return operationSpec{request: withoutRequired(objectSchema(policyMembers)), status: "200",
		response: objectSchema("queues:integer exchanges:integer", field{"names", arraySchema(typeSchema("string"))},
			field{"replaces", arraySchema(objectSchema("name:string priority:integer count:integer"))})}
}

func policyImpactSpec() operationSpec {
	changes := arraySchema(withoutRequired(objectSchema(policyMembers + " operator:boolean delete:boolean")))
	return operationSpec{request: objectSchema("", field{"changes", changes}), status: "200",
		response: objectSchema("vhost:string queues:integer dropped:integer dead_lettered:integer parked:integer after_requeue:integer displaced:integer uncounted:integer replica_changes:integer",
			field{"stricter", arraySchema(objectSchema("key:string queues:integer messages:integer"))},
			field{"losing", arraySchema(objectSchema("name:string messages:integer removed:integer"))},
			field{"policies", arraySchema(objectSchema("name:string queues:integer"))},
			field{"operator_policies", arraySchema(objectSchema("name:string queues:integer"))})}
}

func redriveRequestSchema() object {
	to := withoutRequired(objectSchema("queue:string exchange:string* routing_key:string*"))
	setMember(to, "type", list{"string", "object"})
	filter := objectSchema("headers:object text:string state:string id:string queue:string result:string since:time "+
		"until:time skip_cancelled:boolean name:string name_by:string",
		field{"seq", append(arraySchema(typeSchema("integer")), field{"minItems", 0})}) // an empty list selects nothing
	return withoutRequired(objectSchema("limit:integer rate:integer dry_run:boolean copy:boolean replay:boolean",
		field{"to", to}, field{"filter", withoutRequired(filter)}))
}

func redriveJobSchema() object {
	return objectSchema("id:integer vhost:string queue:string state:string reason:string dry_run:boolean scanned:integer moved:integer unroutable:integer "+
		"refused:integer missed:integer started_at:integer ended_at:integer? others:integer", field{"targets", arraySchema(objectSchema("vhost:string queue:string messages:integer"))})
}

func loginSessionSchema() object {
	stringList := arraySchema(typeSchema("string"))
	return objectSchema("name:string csrf:string node:string nodes:integer version:string",
		field{"tags", stringList}, field{"vhosts", stringList},
		field{"permissions", arraySchema(objectSchema("vhost:string configure:string write:string read:string"))})
}

// browsedItemsSchema describes a list of browsed messages.
func browsedItemsSchema(moreFields ...string) object {
	return arraySchema(objectSchema("seq:integer offset:integer? state:string age_ms:integer? min_age_ms:integer? checksum:string? exchange:string routing_key:string redelivered:boolean "+
		"delivery_count:integer expires_at:integer? due_at:integer? payload_bytes:integer payload:string payload_encoding:string consumer:string? held_ms:integer? consumer_tag:string? client_name:string? "+
		"protocol:string? native:string? marked:boolean parked:object? task_name:string? task_id:string? "+strings.Join(moreFields, " "), field{"properties", anySchema()}))
}

// streamSpecs describes the endpoints below /api/stream that RabbitMQ lacks or does not document.
func streamSpecs() map[string]operationSpec {
	stringList := arraySchema(typeSchema("string"))
	superStream := objectSchema("name:string vhost:string", field{"partitions", arraySchema(objectSchema(
		"name:string binding_key:string leader:string? availability:string", field{"members", stringList}, field{"online", stringList}))})
	numbers := object{{"type", "object"}, {"additionalProperties", typeSchema("integer")}}
	return map[string]operationSpec{
		"GET super-streams":                {response: arraySchema(superStream)},
		"GET super-streams/{vhost}":        {response: arraySchema(superStream)},
		"GET super-streams/{vhost}/{name}": {response: superStream},
		"PUT super-streams/{vhost}/{name}": {request: withoutRequired(objectSchema("partitions:integer binding-keys:string arguments:object"))},
		"GET {vhost}/{queue}/tracking": {query: "type:string limit:integer",
			response: withoutRequired(objectSchema("", field{"offsets", numbers}, field{"amqp_offsets", numbers}, field{"writers", numbers}))},
	}
}

// successResponse returns the OpenAPI response for a successful request.
func (d *operationSpec) successResponse() object {
	o := object{{"description", "Success."}}
	if d.response != nil {
		kind := d.mediaType
		if kind == "" {
			kind = "application/json"
		}
		o = append(o, field{"content", object{{kind, object{{"schema", d.response}}}}})
	}
	return o
}
