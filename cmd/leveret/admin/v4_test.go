package admin

import (
	"reflect"
	"strings"
	"testing"
)

// TestV4Syntax checks the translation of RabbitMQ 4 command lines to the 3.x syntax.
func TestV4Syntax(t *testing.T) {
	for line, want := range map[string]struct {
		set   settings
		words string
	}{
		"-V v declare queue --name q --type quorum --auto-delete false": {settings{"vhost": "v"}, "declare queue auto_delete=false name=q queue_type=quorum"},
		"queues declare --name=q":                                       {settings{}, "declare queue name=q"},
		"declare stream --name s --expiration 1D --max-length-bytes 9":  {settings{}, `declare queue arguments={"x-max-age":"1D","x-max-length-bytes":9} name=s queue_type=stream`},
		"declare user --name u --password p":                            {settings{}, "declare user name=u password=p tags="},
		"-V v declare permissions --user u --read .":                    {settings{"vhost": "v"}, "declare permission read=. user=u vhost=v"},
		"exchanges bind --source e --destination q":                     {settings{}, "declare binding destination=q source=e"},
		"delete binding --source e --destination q --routing_key a.#":   {settings{}, "delete binding destination=q properties_key=a.%23 source=e"},
		"publish message --routing-key k --payload a=b":                 {settings{}, "publish payload=a=b routing_key=k"},
		"get messages --queue q --ack-mode ack_requeue_false":           {settings{}, "get ackmode=ack_requeue_false queue=q"},
		"--use-tls --tls-ca-cert-file f definitions export --file d":    {settings{"ssl": yes, "ssl_ca_cert_file": "f"}, "export d"},
		"--non-interactive --table-style dots list queues name":         {settings{"format": "tsv"}, "list queues name"},
		"delete queue --name q --idempotently":                          {settings{"idempotent": yes}, "delete queue name=q"},
		"health_check port_listener --port 1":                           {settings{}, "health_check port-listener port=1"},
		"-V v shovels list_all":                                         {settings{"vhost": ""}, "list shovels"},
		"shovels delete --name s":                                       {settings{}, "delete parameter component=shovel name=s"},
		"federation list_all_links":                                     {settings{"vhost": ""}, "list federation_links"},
		"declare stream --name s --expiration 1w --max-length-bytes 1k": {settings{}, `declare queue arguments={"x-max-age":"7D","x-max-length-bytes":1024} name=s queue_type=stream`},
		"federation delete_upstream --name u":                           {settings{}, "delete parameter component=federation-upstream name=u"},
		// 3.x syntax is unchanged
		"declare queue name=q --vhost v": {settings{"vhost": "v"}, "declare queue name=q"},
		"export definitions":             {settings{}, "export definitions"},
		"get queue=q count=2":            {settings{}, "get queue=q count=2"},
	} {
		set, words, err := parseCommandLine(strings.Fields(line))
		if err != nil || !reflect.DeepEqual(set, want.set) || strings.Join(words, " ") != want.words {
			t.Errorf("%s: %v %q, %v", line, set, words, err)
		}
	}
	for line, want := range map[string]string{
		"declare queue --name":                    "--name requires a value",
		"queues declare q":                        "takes only options",
		"declare stream --name s --arguments [":   "Could not parse JSON of arguments",
		"streams declare --max-length-bytes much": "numbers of bytes",
		"-Z queues list":                          "no such option: -Z",
	} {
		if _, _, err := parseCommandLine(strings.Fields(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
}
