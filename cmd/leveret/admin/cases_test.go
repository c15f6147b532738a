package admin

import "strings"

// listResponse contains every kind of value that a listing can have.
const listResponse = `[{"name":"a","n":1,"f":0.0,"g":1e-7,"h":1e22,"i":-1E+2,"j":1.5e300,"k":0.0001,"big":123456789012345678901234567890,"t":true,
"s":"é x y","l":["a","b c"],"l2":["a",1,null,{"k":"é","b":[]}],"e":[],"d":{"x":{"y":1},"z":"q","em":{}}},
{"name":"日本","extra":"E","esc":["\u0001\u007f\ud83d\ude00<&>",2,"\"\\/\b\f\n\r\t"]}]`

// leadingColumnsResponse mixes the leading columns with others.
const leadingColumnsResponse = `[{"type":"t","zz":1,"name":"n","vhost":"v","destination":"d","_":1,"Z":2,"source":"s","aa":3,"destination_type":"dt","routing_key":"rk"}]`

const messageResponse = `[{"payload_bytes":5,"redelivered":false,"exchange":"","routing_key":"q","message_count":0,
"properties":{"delivery_mode":2,"headers":{"a":1}},"payload":"hello","payload_encoding":"string"}]`

// sampleConf is a configuration file with several nodes.
const sampleConf = `# comment
; another
[DEFAULT]
hostname = 127.0.0.1
[default]
port = PORT
username = def
[shop]
Port: PORT
username = al%%ice
password = p:w # x
vhost = v1
[declared]
port=PORT
declare_vhost = d
[all]
port = PORT
format = kvp
depth = 2
sort = name
sort_reverse = True
verbose = False
ssl = False
path_prefix = /pre
[expanded]
port = PORT
username = u%(port)s
password = a
  b
`

func words(line string) []string { return strings.Fields(line) }

// recordedCases returns all test cases that have a recording.
func recordedCases() []testCase {
	var all []testCase
	add := func(response string, lines ...string) {
		for _, line := range lines {
			all = append(all, testCase{args: words(line), response: response})
		}
	}
	for _, f := range formats {
		for _, line := range []string{"list queues", "list users", "list users name d.x.y l2 nothing",
			"-d 4 list users", "-q list consumers"} {
			add(listResponse, "-f "+f.name+" "+line)
		}
		add("[]", "-f "+f.name+" list nodes", "-q -f "+f.name+" list nodes")
		add(`{"a":{"b":1},"name":"é","c":[{"x":1}],"n":1}`, "-f "+f.name+" show overview",
			"-f "+f.name+" show overview a.b name c")
	}
	all = append(all, testCase{args: words("-f tsv list queues"), response: `[{"name":"a\nb\tc"}]`,
		differs: "a name cannot add a line or a cell"})
	for _, l := range listable {
		add("[]", "list "+l.name, "-V a/b list "+l.name, "-R -f raw_json list "+l.name, "-d 1 -f tsv list "+l.name)
	}
	add(`[{"user":"u","vhost":"/","name":"n","value":{"a": 1,"b":[1.0,"é"]},"x":{"value":1}}]`, "list parameters",
		"list parameters name value value.a", "-d 2 list vhost_limits")
	add(`[{"name":"p","definition":{"a":1}}]`, "list policies", "list operator_policies", "list users",
		"-d 2 list users")
	add(leadingColumnsResponse, "list users", "-f kvp list users")
	add(`[{"d":{"a":1}}]`, "list users", "-f bash list users", "-f tsv list users", "-f long list users",
		"-d 0 list users")
	add(`[{"a":1,"a":2}]`, "list users", "list users a a")
	add(`[{"a.b":1,"a":{"b":2}}]`, "list queues a.b")
	add(`[{"a":null,"name":"n"}]`, "-f kvp list users", "-f long list users", "-f bash list users",
		"-f pretty_json list users")
	add(`[{"a":"x"},{"a":{"b":1}},{}]`, "-d 3 list users")
	add("[]", "list -f tsv queues", "list queues --for tsv", "-fkvp -qR list queues", "list -- queues",
		"list queues -- -x", "--sort=name list queues",
		"-S name -R list queues", "list queues --vhost=/ -q", "-V / list queues", "-u a -p b:c list queues", "--vhost / --username x list exchanges",
		"list queues name,messages", "--request-timeout 5 list queues", "--path-prefix /x list queues", "--help=3", "-x", "--bogus", "--s list queues", "-f", "-t x list queues",
		"list queues --port", "", "bogus", "list bogus", "list queue", "show queues", "help a b", "help bogus", "-q help bogus")
	all = append(all, changeCases()...)
	all = append(all, messageCases()...)
	all = append(all, fileCases()...)
	return append(all, otherCases()...)
}

// changeCases covers declare, delete, close and purge.
func changeCases() []testCase {
	var all []testCase
	for _, line := range []string{
		"declare queue name=q", "declare queue name=q durable=false auto_delete=true node=n", `declare queue name=q arguments={"x-max-length":5,"x-queue-mode":"lazy"}`,
		`declare queue name=q queue_type=quorum arguments={"x-max-length":5}`, "declare queue name=q queue_type=", "declare queue name=a=b", "declare queue name=a name=b",
		"declare queue name=a~b-._!*()&+/é%", "declare queue", "declare queue q", "declare queue name=q x=1", "declare queue =q", "declare queue name=q vhost=v", "declare queue name=",
		"declare queue name=q arguments={a", "declare queue name=q arguments=", `declare queue name=q arguments={"a":1}x`, "declare queue name=q queue_type=stream arguments=3",
		"declare", "declare foo", "declare queues name=q", "-V a/b declare queue name=q", "-V v --quiet declare queue name=q",
		"declare exchange name=x type=topic", "declare exchange name=x type=topic internal=true durable=false auto_delete=true arguments={}", "declare exchange name=x",
		"declare binding source=x destination=q", `declare binding source=x destination=y destination_type=exchange routing_key=k arguments={"a":[1,2.50]}`,
		"declare binding source=x", "declare binding source= destination=q", "declare binding source=x destination=q destination_type=",
		"declare vhost name=v", "declare vhost name=v tracing=true", "declare user name=u password=p tags=a,b", "declare user name=u password_hash= tags= hashing_algorithm=h",
		"declare user name=u tags=", "declare user name=u password=p", "declare permission vhost=/ user=u configure=.* write= read=.*",
		"declare permission user=u configure=.* write= read=.*", "declare permission vhost= user=u configure= write= read=",
		`declare parameter component=c name=n value={"a":[1,{"b":null}]}`, "declare parameter component=c name=n value=abc", "declare parameter component=c name=n",
		`declare policy name=p pattern=^q definition={"max-length":9} priority=3 apply-to=queues`, `declare policy name=p pattern=^q definition={"max-length":9}`,
		"declare policy name=p pattern=a definition={} priority=a", `declare operator_policy name=p pattern=^q definition={"max-length":9}`,
		"declare vhost_limit vhost=/ name=max-queues value=5", "declare vhost_limit name=max-queues value=5",
		"delete exchange name=x", "delete queue name=q", "-V v delete queue name=q", "delete queue name=q x=y", "delete queue name=", "delete",
		"delete binding source=x destination_type=queue destination=q", "delete binding source=x destination_type=exchange destination=q properties_key=a%20b",
		"delete binding source=x destination=q", "delete vhost name=v", "delete user name=u", "delete permission vhost=v user=u", "delete parameter component=c name=n",
		"delete policy name=p", "delete operator_policy name=p", "delete vhost_limit vhost=v name=n",
		"close connection name=c", "close queue name=c", "purge queue name=q", "purge exchange name=q", "-q purge queue name=q", "purge",
	} {
		all = append(all, testCase{args: words(line), status: 204})
	}
	all = append(all, testCase{args: []string{"close", "connection", "name=127.0.0.1:1 -> 127.0.0.1:2"}, status: 204})
	for _, g := range []testCase{
		{status: 401, response: `{"error":"not_authorised","reason":"Login failed"}`}, {status: 401},
		{status: 403, response: `{"error":"x","reason":"y"}`},
		{status: 404, response: `{"error":"Object Not Found","reason":"Not Found"}`},
		{status: 400, response: `{"error":"bad_request","reason":"inequivalent arg"}`},
		{status: 400, response: "plain"}, {status: 400, response: `{"error":"R"}`}, {status: 405},
		{status: 500, response: "boom"}, {status: 503, response: `{"reason":"R"}`}, {status: 301},
	} {
		g.args = words("declare queue name=q")
		all = append(all, g)
		g.args = words("list queues")
		all = append(all, g)
	}
	all = append(all,
		testCase{args: words("declare queue name=q"), status: 303, differs: "a redirect is not a success"})
	return all
}

// messageCases covers publish and get.
func messageCases() []testCase {
	all := []testCase{
		{args: words("publish routing_key=k payload=hé"), response: `{"routed":true}`},
		{args: words(`-V v publish routing_key=k payload=aGk= exchange=x/y properties={"delivery_mode":2} payload_encoding=base64`), response: `{"routed":false}`},
		{args: words("publish routing_key=k"), response: `{"routed":true}`, stdin: "a\nbé\n"},
		{args: words("publish routing_key=k"), response: `{"routed":true}`, stdin: "a\xff\x00",
			differs: "the script accepts only UTF-8 input"},
		{args: words("-q publish routing_key= payload="), response: `{"routed":true}`},
		{args: words("-q publish routing_key= payload="), response: `{"routed":false}`},
		{args: words("publish routing_key=k payload=x"), response: `[]`},
		{args: words("get queue=q payload_file=DIR/out"), response: messageResponse},
		{args: words("get queue=q payload_file=DIR/out count=1 -f kvp"), response: messageResponse},
		{args: words("get queue=q payload_file=DIR/out -f raw_json"), response: messageResponse},
		{args: words("get queue=q payload_file=DIR/out count=2"), response: messageResponse},
		{args: words("get queue=q payload_file=DIR/none/out"), response: messageResponse,
			differs: "Leveret does not fetch a message that it cannot save"},
		{args: words("get queue=q payload_file=DIR/out"), response: "[]"},
		{args: words("get queue=q payload_file=DIR/out"),
			response: `[{"payload":"/wAK","payload_encoding":"base64"}]`, differs: "the script fails"},
	}
	for _, line := range []string{
		"publish payload=h", "publish routing_key=a properties=x payload=", "publish routing_key=a body=x", "publish",
		"get queue=q", "-d 3 get queue=q count=2 ackmode=ack_requeue_false encoding=base64", "-f raw_json get queue=q", "-f pretty_json get queue=q", "-f long get queue=q",
		"-V v get queue=q", "get", "get name=q", "get queue=q truncate=3",
	} {
		all = append(all, testCase{args: words(line), response: messageResponse})
	}
	return append(all, testCase{args: words("get queue=q"), response: "[]"})
}

// fileCases covers import and export.
func fileCases() []testCase {
	const report = "the request asks for a report of what was skipped"
	const definitions = `{"rabbit_version":"x", "a":"é"}`
	const short = "the script adds a remark that does not apply to Leveret"
	return []testCase{
		{args: words("export DIR/out"), response: definitions},
		{args: words("-q -V v/x export DIR/out"), response: definitions},
		{args: words("export"), response: definitions},
		{args: words("export a b"), response: definitions},
		{args: words("export DIR/none/out"), response: definitions},
		{args: words("-q import DIR/in"), status: 204, file: definitions, differs: report},
		{args: words("import DIR/in"), status: 204, file: definitions, differs: short},
		{args: words("-q -V v import DIR/in"), status: 204, file: definitions, differs: report},
		{args: words("-q import DIR/in"), status: 400, response: `{"reason":"no"}`, file: "bad{", differs: report},
		{args: words("import"), status: 204},
		{args: words("import DIR/none"), status: 204},
	}
}

// otherCases covers configuration files, --base-uri and the remaining differences.
func otherCases() []testCase {
	const crash = "the script crashes after the call"
	all := []testCase{
		{args: words("-N nosuch list queues"), response: "[]"},
		{args: words("-U URL list queues"), response: "[]"},
		{args: words("-U URL/pre list queues"), response: "[]"},
		{args: words("-U URL --path-prefix /x -u z -H bad -P 3 list queues"), response: "[]"},
		{args: words("-c DIR/none list queues"), response: "[]"},
		{args: words("-f foo list queues"), response: "[]", differs: crash},
		{args: words("-d x list users"), response: "[]", differs: crash},
		{args: words("list users"), response: `[{"a":null,"b":1}]`, differs: "the script crashes"},
		{args: words("-f tsv list users"), response: `[{"a":null,"b":1}]`, differs: "the script crashes"},
		{args: words("list queues é a&b"), response: "[]", differs: "the script does not escape non-ASCII characters"},
		{args: []string{"-S", "a b", "list", "queues"}, response: "[]", differs: "the script cannot send a space"},
		{args: []string{"-V", "a b", "list", "queues"}, response: "[]", differs: "+ does not mean a space in a path"},
		{args: words("list users"), response: "nonsense"},
		{args: words("list users"), response: "{}", differs: "an object is not a list"},
		{args: words("list users"), response: "[1]"}, {args: words("list users")},
		{args: words("list"), response: "[]"}, {args: words("show"), response: "[]"},
	}
	for _, line := range []string{
		"list queues", "declare queue name=q", "-N shop list queues", "-N shop declare queue name=q", "-N shop -V cli -u u list queues", "-N declared list queues",
		"-N declared declare queue name=q", "-N all list users", "-N all declare queue name=q", "-N expanded list queues", "-N nosuch list queues", "-c DIR/none list queues",
	} {
		all = append(all, testCase{args: words(line), conf: sampleConf, response: listResponse})
	}
	for _, conf := range []string{"garbage\n", "[default]\nfoo\n", "[default]\nport=PORT\nport=1\n",
		"[default]\npassword=a%b\n", "[default]\n[default]\n", "[default]\nnosuch=1\n", "[default]\nport=x\n"} {
		all = append(all, testCase{args: words("list queues"), conf: conf, response: "[]"})
	}
	return append(all,
		testCase{args: words("list queues"),
			conf: "[default]\nhostname=127.0.0.1\nport=PORT\nssl=false\nrequest_timeout=5\n", response: "[]",
			differs: "the script reads false as true, and cannot read a timeout"})
}
