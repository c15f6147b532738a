package ctl

import (
	"slices"
	"strings"
	"testing"
)

func TestTopicConfigCommands(t *testing.T) {
	const config = "/api/leveret/streams/%2F/t/config"
	node := &fakeNode{responses: map[string]string{
		"GET " + config: `200 {"config":{"retention.ms":"5"}}`, "PUT " + config: "204 ",
		"GET /api/leveret/streams/%2F/none/config": `404 {"reason":"no topic 'none' in vhost '/'"}`}}
	dir := node.serve(t)
	for words, want := range map[string]string{
		"topic_config t": "retention.ms\t5\n", "topic_config none": `No topic "none"`,
		"topic_config t -p v":             "check --vhost",
		"set_topic_config t retention.ms": "expected KEY=VALUE", "set_topic_config t retention.ms=7 segment.ms=": "",
	} {
		got, exit := execute(t, dir, "", strings.Fields("streams -s --formatter table "+words)...)
		if exit != nil {
			got = exit.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", words, got, want)
		}
	}
	if !slices.Contains(node.requests, "PUT "+config+` {"config":{"retention.ms":"7","segment.ms":null}}`) {
		t.Errorf("requests: %q", node.requests)
	}
}

func TestSetTopicConfigWarnsWithoutBanners(t *testing.T) {
	dir := (&fakeNode{responses: map[string]string{"PUT /api/leveret/streams/%2F/t/config": "204 "}}).serve(t)
	for words, activates := range map[string]bool{
		"-q retention.ms=1": false, "-q -y cleanup.policy=compact": false, "-q cleanup.policy=": true,
		"--formatter json cleanup.policy=delete": true, "-s cleanup.policy=compact,delete": true,
	} {
		got, exit := executeStderr(t, dir, strings.Fields("streams set_topic_config t "+words)...)
		if exit != nil || !strings.Contains(got, "permanently delete") || strings.Contains(got, "stored") != activates {
			t.Errorf("%s: %q, %v", words, got, exit)
		}
	}
}
