package mgmt

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue/topicconfig"
)

// getTopicConfig responds with the Kafka configuration keys that were set for a topic.
func (c *request) getTopicConfig(in *api.TopicConfigQuery) (*api.TopicConfig, error) {
	if err := c.checkTopicPath(in.TopicQuery); err != nil {
		return nil, err
	}
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	t, err := s.TopicSettings(c.vars["name"])
	if err != nil {
		return nil, fromAMQPError(err)
	}
	config := &api.TopicConfig{Config: t.Config}
	if in.Count {
		n, unknown, _ := c.countTopic(in.TopicQuery)
		config.Messages = known(n, unknown == "")
	}
	return config, nil
}

// putTopicConfig changes the keys in the request, and keeps the others.
func (c *request) putTopicConfig(in *api.TopicConfigChange) error {
	if err := c.checkTopicPath(in.TopicQuery); err != nil {
		return err
	}
	values := jsonBody(in.Config)
	var change topicconfig.Change
	for _, key := range slices.Sorted(maps.Keys(values)) {
		var value *string
		if string(values[key]) != "null" {
			text, err := topicconfig.Normalize(key, values.getText(key))
			if err != nil {
				return badRequest(err.Error())
			}
			if value = &text; strings.TrimSpace(text) == "" {
				return badField("config."+shorten(key), "must not be empty; null restores the default")
			}
		}
		change.Edits = append(change.Edits, topicconfig.SetOrDelete(key, value))
	}
	if err := c.checkSeen(func() (int, string, error) { return c.countTopic(in.TopicQuery) }); err != nil {
		return err
	}
	err := c.changeTopology(func(s *broker.Session, reply func(error)) {
		reply(s.ConfigureTopic(c.vars["name"], change, false))
	})
	if errors.Is(err, topicconfig.ErrInvalid) {
		return badRequest(err.Error())
	}
	return c.respondChange(err)
}
