package ctl

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/mgmt/api"
)

// topicConfigCommands returns the commands for the configuration of Kafka topics, which are Leveret extensions.
func topicConfigCommands() []command {
	return []command{
		{
			use:     "topic_config TOPIC",
			short:   "Show the Kafka configuration keys that are set for a topic",
			example: "topic_config orders",
			do:      showTopicConfig,
		},
		{
			use:   "set_topic_config TOPIC KEY=VALUE...",
			short: "Change Kafka configuration keys of a topic; lower retention limits and compaction delete messages",
			long: "The keys are Kafka's, such as retention.ms, retention.bytes and cleanup.policy. KEY= without a value " +
				"restores the default. Other keys keep their values. On a terminal, the command asks for confirmation.",
			example: "set_topic_config orders retention.ms=7d retention.bytes=10GB",
			do:      setTopicConfig,
			yes:     promptHelp,
		},
	}
}

func topicConfigPath(r *run) string {
	return "leveret/" + api.Path("streams", r.vhost, r.args[0], "config")
}

// topicError explains a 404.
func topicError(r *run, err error) error {
	switch e, ok := errors.AsType[*api.StatusError](err); {
	case !ok || e.Status != http.StatusNotFound:
		return err
	case strings.HasPrefix(e.Reason, "no topic"):
		return failed(exitUnavailable, fmt.Sprintf("No topic %q in vhost %q", r.args[0], r.vhost))
	}
	return failed(exitUnavailable, fmt.Sprintf("vhost %q does not exist; check --vhost", r.vhost))
}

func showTopicConfig(r *run) error {
	var topic api.TopicConfig
	if err := r.get(topicConfigPath(r), &topic); err != nil {
		return topicError(r, err)
	}
	r.banner("Configuration of topic %s", r.args[0])
	var rows []Table
	for _, key := range slices.Sorted(maps.Keys(topic.Config)) {
		rows = append(rows, Table{{"key", key}, {"value", topic.Config[key]}})
	}
	r.printBoxedList(plainColumns("key value"), rows)
	return nil
}

func setTopicConfig(r *run) error {
	var config Table
	for _, arg := range r.args[1:] {
		switch key, value, ok := strings.Cut(arg, "="); {
		case !ok:
			return r.command.argumentError(r.tool, r.args, fmt.Sprintf("Invalid argument %q, expected KEY=VALUE.", arg))
		case value == "":
			config = append(config, Pair{key, nil})
		default:
			config = append(config, Pair{key, value})
		}
	}
	var topic api.TopicConfig
	_ = r.get(topicConfigPath(r)+"?count=true", &topic) // the change reports any error
	fmt.Fprintf(r.errOut, "Warning: lower limits and compaction permanently delete messages of topic %q (messages: %v).\n",
		r.args[0], cmp.Or(orNil(topic.Messages), "unknown"))
	if slices.ContainsFunc(config, func(p Pair) bool { return p.Name == "cleanup.policy" && p.Value != "compact" }) {
		fmt.Fprintln(r.errOut, "Warning: this cleanup.policy applies any stored retention.ms and retention.bytes, "+
			"which delete even the latest record of a key. topic_config shows them.")
	}
	if err := r.askToContinue(); err != nil {
		return err
	}
	r.banner("Changing the configuration of topic %s ...", r.args[0])
	return topicError(r, r.removeSeen(int64(orZero(topic.Messages)), func(query url.Values) error {
		return r.put(withQuery(topicConfigPath(r), query), Table{{"config", config}})
	}))
}
