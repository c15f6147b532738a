package mqtt

import (
	"slices"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
	"github.com/leveretmq/leveret/server"
)

// wantMatches publishes to the topics, and checks which of them each filter receives, live and retained.
func (b *node) wantMatches(topics []string, matches map[string][]string) {
	b.t.Helper()
	live := map[string]*m.Client{}
	for filter := range matches {
		live[filter] = b.subscriber("", filter, 1)
	}
	for _, topic := range topics {
		b.publish(retained(topic, topic, 1))
	}
	for filter, wanted := range matches {
		for kind, c := range map[string]*m.Client{"live": live[filter], "retained": b.subscriber("", filter, 1)} {
			var got []string
			for _, p := range b.received(c) {
				want(b.t, "topic", p.Topic, p.Payload)
				got = append(got, p.Topic)
			}
			if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(wanted))) {
				b.t.Errorf("%q matches the %s topics %q, want %q", filter, kind, got, wanted)
			}
		}
	}
}

func TestWildcards(t *testing.T) {
	covers{v311: "3.3.2-3 3.8.3-2 4.5.0-1 4.7.1-2 4.7.1-3", v5: "3.3.2-3 4.5.0-1 4.7.1-1 4.7.1-2", v31: true}.
		run(t, func(t *testing.T, b *node) {
			topics := []string{"a", "a/", "a/b", "a//c", "a/b/c", "/", "/a", "b", long(255)}
			b.wantMatches(topics, map[string][]string{
				"#":       topics,
				"a":       {"a"},
				"a/":      {"a/"},
				"/":       {"/"},
				"+":       {"a", "b", long(255)},
				"a/+":     {"a/", "a/b"},
				"+/+":     {"a/", "a/b", "/", "/a"},
				"/+":      {"/", "/a"},
				"a/+/c":   {"a//c", "a/b/c"},
				"a/#":     {"a", "a/", "a/b", "a//c", "a/b/c"},
				"+/b/#":   {"a/b", "a/b/c"},
				long(255): {long(255)},
			})
		})
}

func TestWildcardsSkipDollarTopics(t *testing.T) {
	covers{v311: "4.7.2-1", v5: "4.7.2-1"}.run(t, func(t *testing.T, b *node) {
		b.wantMatches([]string{"$app/a", "$app", "app/$a"}, map[string][]string{
			"#": {"app/$a"}, "+/+": {"app/$a"}, "+": nil, "$app/+": {"$app/a"}, "$app/#": {"$app", "$app/a"}})
	})
}

// exactly expects each topic to match only the filter that is equal to it.
func exactly(topics []string) map[string][]string {
	matches := map[string][]string{}
	for _, topic := range topics {
		matches[topic] = []string{topic}
	}
	return matches
}

func TestTopicsAreNotNormalized(t *testing.T) {
	covers{v311: "1.5.3-3 4.7.3-4", v5: "1.5.4-3 4.7.3-4"}.run(t, func(t *testing.T, b *node) {
		topics := []string{"a", "A", " a", "a ", "\uFEFFa", "\u00E9", "e\u0301", "\U0001F600", "\uFFFD", "v1.2/a"}
		b.wantMatches(topics, exactly(topics))
	})
}

func TestDotsAndAsterisksAreLiteral(t *testing.T) {
	covers{v311: "3.3.2-3 4.7.3-4", v5: "3.3.2-3 4.7.3-4"}.run(t, wantLiteralDotsAndAsterisks)
}

func TestStrictTopicsKeepDotsAndAsterisksLiteral(t *testing.T) {
	covers{v311: "3.3.2-3 4.7.3-4", v5: "3.3.2-3 4.7.3-4",
		options: func(o *server.Options) { o.MQTT.StrictTopics = true }}.run(t, wantLiteralDotsAndAsterisks)
}

func wantLiteralDotsAndAsterisks(_ *testing.T, b *node) {
	topics := []string{"a.b", "a/b", "a/*", "*", ".", "/", "a.b/c"}
	matches := exactly(topics)
	matches["+"], matches["+/c"], matches["a/#"] = []string{"a.b", "*", "."}, []string{"a.b/c"}, []string{"a/b", "a/*"}
	b.wantMatches(topics, matches)
}
