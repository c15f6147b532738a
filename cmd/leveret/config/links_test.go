package config

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/internal/sealed"
	"github.com/leveretmq/leveret/server"
)

// loadAdvanced loads an advanced.config with the shovel plugin enabled. The file must never prevent startup, and
// nothing that the node displays may contain the password s3cret.
func loadAdvanced(t *testing.T, text string) Options {
	t.Helper()
	dir := writeFiles(t, map[string]string{"advanced.config": text, "enabled_plugins": "[rabbitmq_shovel_management]."})
	o, err := Load(Sources{Root: dir, Default: Default()})
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	if shown := fmt.Sprint(o.Warnings, o.Problems, o.Settings, o.Applications()); strings.Contains(shown, "s3cret") {
		t.Errorf("%s: the password appears in %s", text, shown)
	}
	return o
}

func shovelsFile(shovels string) string {
	return "[{rabbitmq_shovel, [{shovels, [" + shovels + "]}]}]."
}

// shovelWith returns the settings of a valid shovel, with additions to its two ends and to its own list.
func shovelWith(source, dest, own string) string {
	return `[{source, [{uris, ["amqp://u:s3cret@a"]}, {queue, <<"q">>}` + source + `]},
		{destination, [{uris, ["amqp://"]}` + dest + `]}` + own + `]`
}

func TestStaticShovels(t *testing.T) {
	const plain = `"src-uri":["amqp://u:s3cret@a"],"src-queue":"q","dest-uri":["amqp://"]`
	for name, c := range map[string][2]string{
		"current syntax": {`[ %% as in RabbitMQ's guide
			{source, [{protocol, amqp091}, {uris, ["amqp://fred:s3cret@host1/my_vhost", <<"amqp://host2">>]},
				{declarations, [{'exchange.declare', [{exchange, <<"my_fanout">>}, {type, <<"fanout">>}, {durable, true}]},
					{'queue.declare', [{arguments, [{<<"x-message-ttl">>, long, 60000}]}, {exclusive, undefined}]},
					{'queue.bind', [{exchange, <<"my_fanout">>}, {queue, <<>>}]}]},
				{queue, <<>>}, {prefetch_count, 10}, {delete_after, 'queue-length'}]},
			{destination, [{protocol, amqp091}, {uris, ["amqp://"]},
				{declarations, [{'exchange.bind', [{source, <<"a">>}, {destination, <<"b">>}]}]},
				{publish_properties, [{delivery_mode, 2}, {headers, [{<<"site">>, longstr, <<"a">>}]}]},
				{add_forward_headers, true}, {add_timestamp_header, false},
				{publish_fields, [{exchange, <<"my_direct">>}, {routing_key, <<"from_shovel">>}, {mandatory, true}]}]},
			{ack_mode, on_publish}, {reconnect_delay, 2.5}]`,
			`"src-protocol":"amqp091","src-uri":["amqp://fred:s3cret@host1/my_vhost","amqp://host2"],
			"src-declarations":[{"method":"exchange.declare","exchange":"my_fanout","type":"fanout","durable":true},
				{"method":"queue.declare","arguments":{"x-message-ttl":60000}},
				{"method":"queue.bind","exchange":"my_fanout","queue":""}],
			"src-queue":"","src-prefetch-count":10,"src-delete-after":"queue-length",
			"dest-protocol":"amqp091","dest-uri":["amqp://"],
			"dest-declarations":[{"method":"exchange.bind","source":"a","destination":"b"}],
			"dest-publish-properties":{"delivery_mode":2,"headers":{"site":"a"}},
			"dest-add-forward-headers":true,"dest-add-timestamp-header":false,
			"dest-exchange":"my_direct","dest-exchange-key":"from_shovel","ack-mode":"on-publish","reconnect-delay":2.5e+00`},
		"legacy syntax": {`[{sources, [{brokers, ["amqp://u:s3cret@a", "amqp://b"]}, {declarations, ['queue.declare']}]},
			{destinations, [{broker, "amqp://"}, {declarations, []}]}, {queue, <<>>}, {prefetch_count, 0},
			{ack_mode, no_ack}, {publish_properties, []}, {add_forward_headers, true}, {delete_after, never},
			{publish_fields, [{exchange, <<"">>}, {routing_key, <<"in">>}]}, {reconnect_delay, 0}]`,
			`"src-uri":["amqp://u:s3cret@a","amqp://b"],"src-declarations":[{"method":"queue.declare"}],"dest-uri":"amqp://",
			"dest-declarations":[],"src-queue":"","src-prefetch-count":0,"ack-mode":"no-ack","dest-publish-properties":{},
			"dest-add-forward-headers":true,"src-delete-after":"never","dest-exchange":"","dest-exchange-key":"in","reconnect-delay":0`},
		"field types": {shovelWith(`, {consumer_args, [{<<"a">>, bool, true}, {<<"b">>, double, 1}, {<<"c">>, signedint, -1},
			{<<"d">>, array, [{longstr, <<"7">>}, {table, [{<<"e">>, float, 2.0}]}]}]}`, "", ""),
			plain + `,"src-consumer-args":{"a":true,"b":1e+00,"c":-1,"d":["7",{"e":2e+00}]}`},
		"AMQP 1.0": {`[{source, [{protocol, amqp10}, {uris, ["amqp://u:s3cret@a"]}, {source_address, <<"/queues/q">>},
				{prefetch_count, 10}, {delete_after, 5}]},
			{destination, [{protocol, amqp10}, {uris, ["amqp://b"]}, {target_address, <<"in">>},
				{properties, [{user_id, <<"u">>}, {group_sequence, 7}]}, {application_properties, [{<<"a">>, true}]},
				{message_annotations, [{<<"x-a">>, <<"b">>}]}, {add_forward_headers, true}]}]`,
			`"src-protocol":"amqp10","src-uri":["amqp://u:s3cret@a"],"src-address":"/queues/q","src-prefetch-count":10,
			"src-delete-after":5,"dest-protocol":"amqp10","dest-uri":["amqp://b"],"dest-address":"in",
			"dest-properties":{"user_id":"u","group_sequence":7},"dest-application-properties":{"a":true},
			"dest-message-annotations":{"x-a":"b"},"dest-add-forward-headers":true`},
		"bare atoms": {shovelWith(`, {declarations, [{'queue.declare', [durable, {queue, <<"q">>}, auto_delete]}]}`,
			`, add_forward_headers, {publish_fields, [mandatory]}`, ""), plain + `,"dest-add-forward-headers":true,
			"src-declarations":[{"method":"queue.declare","queue":"q","durable":true,"auto_delete":true}]`},
		"AMQP 1.0 with a path": {`[{source, [{protocol, amqp10}, {uris, ["amqp://a/shop"]}, {source_address, <<"q">>}]},
			{destination, [{uris, ["amqp://"]}]}]`,
			`"src-protocol":"amqp10","src-uri":["amqp://a/shop"],"src-address":"q","dest-uri":["amqp://"]`},
		"rare properties": {shovelWith("", `, {publish_properties, [{cluster_id, <<"c">>}, {timestamp, 1}, {user_id, <<"u">>}]}`, ""),
			plain + `,"dest-publish-properties":{"cluster_id":"c","timestamp":1,"user_id":"u"}`},
		"ack_mode confirm":       {shovelWith("", "", ", {ack_mode, confirm}"), plain + `,"ack-mode":"on-confirm"`},
		"ack_mode with a hyphen": {shovelWith("", "", ", {ack_mode, 'no-ack'}"), plain + `,"ack-mode":"no-ack"`},
		"local protocol": {shovelWith("", `, {protocol, local}, {dest_exchange, <<"x">>}, {dest_routing_key, <<"k">>}`, ""),
			plain + `,"dest-protocol":"local","dest-exchange":"x","dest-exchange-key":"k"`},
		"destination queue":       {shovelWith("", `, {queue, <<"in">>}, {publish_fields, []}`, ""), plain + `,"dest-queue":"in"`},
		"unroutable":              {shovelWith("", `, {unroutable, drop}`, ""), plain + `,"dest-unroutable":"drop"`},
		"empty destination queue": {shovelWith("", `, {queue, <<>>}`, ""), plain},
		"publish_fields take precedence": {shovelWith("", `, {queue, <<"in">>}, {publish_fields, [{routing_key, <<"k">>}]}`, ""),
			plain + `,"dest-exchange-key":"k"`},
	} {
		o := loadAdvanced(t, shovelsFile("{s, "+c[0]+"}"))
		if len(o.Links.StaticShovels) != 1 || len(o.Warnings)+len(o.Problems) > 0 {
			t.Errorf("%s: warnings %q, problems %q", name, o.Warnings, o.Problems)
		} else if got := o.Links.StaticShovels[0]; got.Name != "s" ||
			!reflect.DeepEqual(decodeJSON(t, string(got.Definition)), decodeJSON(t, "{"+c[1]+"}")) {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

// decodeJSON keeps the spelling of numbers, which tells integers from floats.
func decodeJSON(t *testing.T, text string) (v any) {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return v
}

// TestInvalidStaticShovelIsSkipped checks that the error names the shovel and the key, and that other shovels run.
func TestInvalidStaticShovelIsSkipped(t *testing.T) {
	const dest = `{destination, [{uris, ["amqp://"]}]}`
	from := func(source string) string { return "[{source, [" + source + "]}, " + dest + "]" }
	for settings, want := range map[string]string{
		`"amqp://u:s3cret@a"`:        "its settings must be a list of {key, value}",
		`[` + dest + `]`:             "source is missing",
		from(`{queue, <<"q">>}`):     "source.uris is missing",
		from(`{uris, ["amqp://"]}`):  "source.queue is missing",
		from(`{"u:s3cret@a", true}`): "source must be a list of {key, value}",

		from(`{uris, ["amqp://"]}, {queue, <<>>}`):                         "source.queue is empty",
		from(`{uris, ["amqp://"]}, {queue, <<255>>}`):                      "source.queue must be valid UTF-8",
		from(`{uris, "amqp://u:s3cret@a"}, {queue, <<"q">>}`):              "source.uris must be a list",
		from(`{uris, []}, {queue, <<"q">>}`):                               "source.uris should list between 1 and",
		from(`{uris, ["amqp://u:s3cret/@a"]}, {queue, <<"q">>}`):           "source.uris is not a valid URI",
		from(`{uris, [{encrypted, <<"AAAA">>}]}, {queue, <<"q">>}`):        "source.uris cannot be decrypted: the value is encrypted, but no passphrase",
		from(`{protocol, amqp10}, {source_address, <<"a">>}`):              "source.uris is missing",
		`[{sources, [{broker, "amqp://"}]}, {queue, <<"q">>}]`:             "destinations is missing",
		`[{sources, []}, {destinations, []}, {queue, <<"q">>}]`:            "sources.broker is missing",
		shovelWith(`, {queue, <<"r">>}`, "", ""):                           "source.queue is set more than once",
		shovelWith(`, {prefetch_count, -1}`, "", ""):                       "source.prefetch_count should be a number greater",
		shovelWith(`, {prefetch_count, "amqp://u:s3cret@a"}`, "", ""):      "source.prefetch_count should be a number",
		shovelWith(`, {declarations, ['queue.delete']}`, "", ""):           "source.declarations.1 must be one of queue.declare,",
		shovelWith(`, {declarations, [{'queue.bind', [{a, 1}]}]}`, "", ""): `Unrecognised terms [<<"a">>] in source.declarations`,
		shovelWith(`, {consumer_args, [{<<"a">>, 1}]}`, "", ""):            "source.consumer_args must be a list of {name, type, value}",
		shovelWith(`, {consumer_args, [{<<"a">>, timestamp, 1}]}`, "", ""): "source.consumer_args.1 has an unsupported type",
		shovelWith(`, {consumer_args, [{<<"a">>, long, "1"}]}`, "", ""):    "source.consumer_args.1 has a value that does not match",
		shovelWith(`, {consumer_args, [{<<"a">>, array, [1]}]}`, "", ""):   "source.consumer_args.1 must have a list of {type, value}",
		shovelWith("", `, {publish_fields, [{key, <<"k">>}]}`, ""):         "destination.publish_fields.key is not supported",
		shovelWith("", `, {publish_fields, [{routing_key, 1}]}`, ""):       "destination.publish_fields.routing_key should be binary",
		shovelWith("", `, {publish_properties, [{type, undefined}]}`, ""):  "destination.publish_properties.type is undefined",
		shovelWith(`, {protocol, amqp10}`, "", ""):                         "source.source_address is missing",
		shovelWith("", `, {protocol, amqp10}, {target_address, "a"}`, ""):  "destination.uris is not a valid URI: AMQP 1.0",
		shovelWith("", ", {publish_fields, [exchange]}", ""):               "destination.publish_fields.exchange should be binary",
		`[{source, [{uris, ["amqp://"]}, {queue, <<"q">>}]},
			{destination, [{uris, ["amqp://"]}, {queue, <<"q">>}]}]`: "The source and the destination are the same",
		shovelWith("", "", ", {ack_mode, never}"):      "ack_mode must be one of on_confirm, on_publish, no_ack",
		shovelWith("", "", ", {reconnect_delay, [1]}"): "reconnect_delay must be a single value",
	} {
		o := loadAdvanced(t, shovelsFile("{bad, "+settings+"}, {good, "+shovelWith("", "", "")+"}"))
		if s := o.Links.StaticShovels; len(s) != 1 || s[0].Name != "good" || len(o.Problems) != 1 ||
			!strings.Contains(o.Problems[0].String(), "advanced.config: static shovel 'bad' does not run: "+want) {
			t.Errorf("%s: %d shovels, problems %q; want %q", settings, len(s), o.Problems, want)
		}
	}
}

func TestShovelSectionMessages(t *testing.T) {
	valid := "{s, " + shovelWith("", "", "") + "}"
	for _, c := range []struct {
		text, want string
		shovels    int
	}{
		{shovelsFile(valid + "," + valid), "static shovel 's' does not run: an earlier shovel has that name", 1},
		{shovelsFile(`{"amqp://u:s3cret@a", []},` + valid), "static shovel number 1 does not run", 1},
		{shovelsFile("{s, " + shovelWith("", "", ", {prefetch_count, 1}") + "}"), "static shovel 's': prefetch_count is ignored", 1},
		{"[{rabbitmq_shovel, [{shovels, none}]}].", "no static shovel runs", 0},
		{"[{rabbitmq_shovel, [{defaults, [{ack_mode, no_ack}]}, {shovels, [" + valid + "]}]}].", "the defaults of rabbitmq_shovel are ignored", 1},
		{`[{rabbitmq_shovel, [{shovel, [{s, [{uris, ["amqps://a?password=s3cret"]}]}]}]}].`, "shovel.shovel is ignored", 0},
	} {
		o := loadAdvanced(t, c.text)
		if got := fmt.Sprint(o.Warnings, o.Problems); !strings.Contains(got, c.want) ||
			len(o.Links.StaticShovels) != c.shovels {
			t.Errorf("%s: %d shovels, messages %s; want %q", c.text, len(o.Links.StaticShovels), got, c.want)
		}
	}
	o, err := Load(Sources{Root: writeFiles(t, map[string]string{"advanced.config": shovelsFile(valid)}), Default: Default()})
	if err != nil || len(o.Links.StaticShovels) != 1 ||
		!strings.Contains(fmt.Sprint(o.ActionableWarnings()), "until the plugin rabbitmq_shovel") {
		t.Errorf("without the plugin: %v, warnings %q", err, o.Warnings)
	}
}

func TestEncryptedShovelURI(t *testing.T) {
	uri, err := sealed.Method{}.Seal("amqp://u:s3cret@a", "phrase")
	if err != nil {
		t.Fatal(err)
	}
	o := loadAdvanced(t, `[{rabbitmq_shovel, [{shovels, [{s, [{sources, [{broker, {encrypted, <<"`+uri+`">>}}]},
			{destinations, [{brokers, [{encrypted, <<"`+uri+`">>}]}]}, {queue, <<"q">>}]}]}]},
		{rabbit, [{config_entry_decoder, [{passphrase, <<"phrase">>}]}]}].`)
	if s := o.Links.StaticShovels; len(s) != 1 || strings.Count(string(s[0].Definition), "amqp://u:s3cret@a") != 2 {
		t.Errorf("got %s, problems %q", s, o.Problems)
	}
}

func TestDocumentedStaticShovels(t *testing.T) {
	var examples [][]string
	for _, name := range []string{"guides/shovels.md", "reference/links.md"} {
		page, err := os.ReadFile("../../../docs/" + name)
		found := regexp.MustCompile("(?s)```erlang(.*?)```").FindAllStringSubmatch(string(page), -1)
		if err != nil || len(found) == 0 {
			t.Fatalf("no examples in %s: %v", name, err)
		}
		examples = append(examples, found...)
	}
	for _, m := range examples {
		if o := loadAdvanced(t, m[1]); len(o.Links.StaticShovels) != 1 || len(o.Warnings)+len(o.Problems) > 0 {
			t.Errorf("%s: warnings %q, problems %q", m[1], o.Warnings, o.Problems)
		}
	}
}

func TestLinkSettings(t *testing.T) {
	want := server.Links{Predeclared: true, TLS: server.LinkTLS{ServerName: "disable", SkipVerify: true,
		CAFile: "ca", CertFile: "cert", KeyFile: "key", MinVersion: tls.VersionTLS13, MaxVersion: tls.VersionTLS13}}
	conf, err := load(t, `shovel.topology.predeclared = true
amqp_client.ssl_options.cacertfile = ca
amqp_client.ssl_options.certfile = cert
amqp_client.ssl_options.keyfile = key
amqp_client.ssl_options.verify = verify_none
amqp_client.ssl_options.sni = none
amqp_client.ssl_options.versions.1 = tlsv1.3`)
	advanced := loadAdvanced(t, `[{rabbitmq_shovel, [{topology, [{predeclared, true}]}]},
		{amqp_client, [{ssl_options, [{cacertfile, "ca"}, {certfile, "cert"}, {keyfile, "key"}, {verify, verify_none},
			{server_name_indication, disable}, {versions, ['tlsv1.3']}]}]}].`)
	for _, o := range []Options{conf, advanced} {
		if err != nil || len(o.Warnings)+len(o.Problems) > 0 || !reflect.DeepEqual(o.Links, want) {
			t.Errorf("got %+v, warnings %q, problems %q, error %v", o.Links, o.Warnings, o.Problems, err)
		}
	}
	// Earlier releases ignored these applications, whatever their values were.
	o := loadAdvanced(t, `[{rabbitmq_shovel, [{topology, [{predeclared, maybe}]}]},
		{amqp_client, [{prefer_ipv6, true}, {ssl_options, [{verify, {a, b, c}}, {password, "s3cret"},
			{cacertfile, {encrypted, <<"?">>}}, {verify_fun, {fun m:f/3, []}}]}]}].`)
	if refusal := o.Links.TLS.Refusal; len(o.Problems) != 4 || len(o.Warnings) != 2 || refusal == "" ||
		!reflect.DeepEqual(o.Links, server.Links{TLS: server.LinkTLS{Refusal: refusal}}) {
		t.Errorf("got %+v, warnings %q, problems %q", o.Links, o.Warnings, o.Problems)
	}
}

func TestBareAtomsInNestedOptions(t *testing.T) {
	got, err := FromErlang("rabbit", "ssl_options", "[{versions, ['tlsv1.3']}, fail_if_no_peer_cert]")
	if err != nil || len(got) != 2 || got[1].Key != "ssl_options.fail_if_no_peer_cert" || got[1].Value != "true" ||
		got[0].Key != "ssl_options.versions.1" {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestBareAtomsKeepClientVerification(t *testing.T) {
	read := func(options string) Options {
		o, _ := Load(Sources{Default: Default(), Root: writeFiles(t, map[string]string{
			"rabbitmq.conf":   "ssl_options.verify = verify_peer",
			"advanced.config": "[{rabbit, [{ssl_options, [" + options + "]}]}]."})})
		return o
	}
	if o := read("honor_cipher_order, {depth, 2}"); !o.TLS.VerifyPeer {
		t.Errorf("a leading atom has removed the other options: %v", o.Settings)
	}
	for _, wrong := range []string{"verify_peer", "fail_if_no_peer_crt"} {
		if o := read("{depth, 2}, " + wrong); o.Listen.TCP != nil {
			t.Errorf("%s leaves the listeners open: %q", wrong, o.Warnings)
		}
	}
}
