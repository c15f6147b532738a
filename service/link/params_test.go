package link

import (
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
)

const validShovel = `"src-uri":"amqp://","dest-uri":"amqp://","src-queue":"a"`

const validAMQP10 = `"src-protocol":"amqp10","src-uri":"amqp://u:s3cret@h","src-address":"a",
	"dest-protocol":"amqp10","dest-uri":"amqp://h","dest-address":"b"`

var invalidParameters = [][3]string{
	{"shovel", `{}`, `Key "src-uri" not found in n`},
	{"shovel", `"amqp://u:s3cret@h"`, "n should be an object"},
	{"shovel", `{"src-uri":"amqp://","dest-uri":"amqp://"}`, "Must specify 'src-exchange' or 'src-queue'"},
	{"shovel", `{` + validShovel + `,"src-exchange":"x"}`, "Cannot specify 'src-exchange' and 'src-queue'"},
	{"shovel", `{` + validShovel + `,"dest-queue":"b","dest-exchange":"x"}`, "Cannot specify 'dest-exchange' and 'dest-queue'"},
	{"shovel", `{` + validShovel + `,"src_uri":"amqp://u:s3cret@h"}`, `Unrecognised terms [<<"src_uri">>] in n`},
	{"shovel", `{` + validShovel + `,"src-declarations":[]}`, "Unrecognised terms"},
	{"shovel", `{` + validShovel + `,"ack-mode":"x"}`, `ack-mode should be one of [<<"no-ack">>,<<"on-publish">>,<<"on-confirm">>], actually was <<"x">>`},
	{"shovel", `{` + validShovel + `,"ack-mode":"amqp://ü:s3cret€@h"}`, "actually was of type longstr"},
	{"shovel", `{` + validShovel + `,"ack-mode":"no-ack","delete-after":3}`, "Cannot specify 'no-ack' and numerical 'delete-after'"},
	{"shovel", `{` + validShovel + `,"src-delete-after":-1}`, "src-delete-after should be a number greater than or equal to 0"},
	{"shovel", `{` + validShovel + `,"src-prefetch-count":"1"}`, `src-prefetch-count should be a number, actually was <<"1">>`},
	{"shovel", `{` + validShovel + `,"reconnect-delay":-1}`, "greater than or equal to 0"},
	{"shovel", `{` + validShovel + `,"dest-queue":1}`, "dest-queue should be binary, actually was 1"},
	{"shovel", `{` + validShovel + `,"dest-queue":""}`, "dest-queue must not be empty"},
	{"shovel", `{` + validShovel + `,"dest-queue":"` + strings.Repeat("x", 256) + `"}`, "dest-queue is too long"},
	{"shovel", `{` + validShovel + `,"dest-queue":null}`, "without null"},
	{"shovel", `{` + validShovel + `,"dest-publish-properties":{"x":1}}`, `Unrecognised terms [<<"x">>] in dest-publish-properties`},
	{"shovel", `{` + validShovel + `,"dest-protocol":"amqp10"}`, `Key "dest-address" not found in n`},
	{"shovel", `{` + validShovel + `,"dest-protocol":"amqp10","dest-address":"a"}`, "AMQP 1.0 needs a host"},
	{"shovel", `{` + validShovel + `,"dest-address":"a"}`, `Unrecognised terms [<<"dest-address">>]`},
	{"shovel", `{` + validAMQP10 + `,"src-queue":"a"}`, `Unrecognised terms [<<"src-queue">>]`},
	{"shovel", `{` + validAMQP10 + `,"dest-publish-properties":{}}`, "Unrecognised terms"},
	{"shovel", `{` + validAMQP10 + `,"src-delete-after":"queue-length"}`, `or "never", actually was`},
	{"shovel", `{` + validAMQP10 + `,"dest-properties":{"subject":1}}`, "dest-properties.subject should be binary"},
	{"shovel", `{` + validAMQP10 + `,"dest-properties":{"group_sequence":-1}}`, "between 0 and 4294967295"},
	{"shovel", `{` + validAMQP10 + `,"dest-message-annotations":{"a":[]}}`, "a string, a number or a boolean"},
	{"shovel", `{` + strings.Replace(validAMQP10, `"a"`, `""`, 1) + `}`, "src-address must have between 1 and"},
	{"shovel", `{` + strings.Replace(validAMQP10, "@h", "@h?sasl=s3cret", 1) + `}`, "sasl must be plain, anon"},
	{"shovel", `{` + strings.Replace(validAMQP10, "@h", "@h?idle_time_out=x", 1) + `}`, "idle_time_out must be"},
	{"shovel", `{` + strings.Replace(validAMQP10, "//h", "//h?sasl=plain", 1) + `}`, "needs a user name"},
	{"shovel", `{` + validShovel + `,"dest-keep-route":true}`, "needs 'dest-queue'"},
	{"shovel", `{` + validShovel + `,"src-messages":"delayed"}`, "must be set together"},
	{"shovel", `{"src-uri":["amqp://","amqp://h"],"dest-uri":"amqp://","src-queue":"a","src-messages":"delayed",
		"dest-schedule-header":"eta"}`, "needs a 'src-queue' in this cluster"},
	{"shovel", `{` + validShovel + `,"dest-queue":"a"}`, "are the same"},
	{"shovel", `{` + validShovel + `,"dest-exchange":"","dest-exchange-key":"a"}`, "are the same"},
	{"shovel", `{"src-uri":"amqp://","src-queue":"a","dest-protocol":"local","dest-uri":"amqp://h/%2F","dest-queue":"a"}`,
		"are the same"},
	{"shovel", `{"src-uri":"amqp://u:s3cret@h","src-queue":"a","dest-uri":["amqp://g","amqp://h:5672"],"dest-queue":"a"}`,
		"are the same"},
	{"shovel", `{` + strings.Replace(validAMQP10, `"b"`, `"a"`, 1) + `}`, "are the same"},
	{"federation-upstream", `{"uri":[]}`, "uri should list between 1 and 64 URIs"},
	{"federation-upstream", `{"uri":{"u":"amqp://u:s3cret@h"}}`, "uri should be list"},
	{"federation-upstream", `{"uri":"amqp://u:s3cret/x@h"}`, "uri is not a valid URI"},
	{"federation-upstream", `{"uri":"amqp://","queue-type":"stream"}`, `queue-type should be one of [<<"classic">>,<<"quorum">>]`},
	{"federation-upstream-set", `[{"upstream":"u","uri":"amqp://u:s3cret@h"}]`, `Unrecognised terms [<<"uri">>] in n`},
	{"federation-upstream-set", `1`, "n should be list"},
}

func parameter(component, value string) broker.LinkParameter {
	return broker.LinkParameter{Parameter: meta.Parameter{Value: []byte(value),
		ParameterName: meta.ParameterName{Component: component, VHost: "/", Name: "n"}}}
}

func TestInvalidParameters(t *testing.T) {
	for _, c := range invalidParameters {
		err := parseParameter(parameter(c[0], c[1])).err
		if err == nil || !strings.HasPrefix(err.Error(), validationFailed) || !strings.Contains(err.Error(), c[2]) ||
			strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want %s", c[1], err, c[2])
		}
	}
}

// Any stored value must yield links that have a status, because an import stores invalid values too.
func FuzzPlan(f *testing.F) {
	f.Add(`{` + validShovel + `}`)
	f.Add(`{"uri":"amqp://h","max-hops":1e300}`)
	for _, c := range invalidParameters {
		f.Add(c[1])
	}
	f.Fuzz(func(t *testing.T, value string) {
		d := broker.LinkDefinitions{Federated: []broker.FederatedResource{{VHost: "/", Name: "x",
			Exchange: &meta.Exchange{}, Policy: map[string]any{"federation-upstream": "n"}}}}
		for _, component := range []string{broker.ComponentShovel, broker.ComponentUpstream,
			broker.ComponentUpstreamSet} {
			d.Parameters = append(d.Parameters, parameter(component, value))
		}
		links := (&planner{accessDigest: strings.ToUpper}).plan(d)
		for key, def := range links {
			if def.status("", Starting, "").Key != key {
				t.Errorf("wrong status for %+v", key)
			}
		}
		if len(links) != 2 {
			t.Errorf("got %d links, want 2", len(links))
		}
	})
}
