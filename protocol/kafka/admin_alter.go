package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/queue/topicconfig"
)

// alterTimeout limits the wait for an authorization backend. The requests have no timeout of their own, and
// clients wait 30 seconds by default.
const alterTimeout = 25 * time.Second

// configResource is something that has a configuration.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// alteration is the part of a request for one resource.
type alteration struct {
	configResource
	change  topicconfig.Change
	refusal error
}

func (c *conn) alterConfigs(r *kmsg.AlterConfigsRequest) *kmsg.AlterConfigsResponse {
	resp, all := kmsg.NewPtrAlterConfigsResponse(), make([]alteration, len(r.Resources))
	for i, asked := range r.Resources {
		a := &all[i]
		a.kind, a.name, a.change.Replaces = asked.ResourceType, asked.ResourceName, true
		for _, e := range asked.Configs {
			a.change.Edits = append(a.change.Edits, topicconfig.SetOrDelete(e.Name, e.Value))
		}
	}
	c.alterEach(all, r.ValidateOnly, func(key configResource, err error) {
		resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{ResourceType: key.kind,
			ResourceName: key.name, ErrorCode: codeOf(err), ErrorMessage: messageOf(err)})
	})
	return resp
}

var errInvalidEdit = errorf(codeInvalidRequest, "each key needs the operation DELETE, or SET, APPEND or SUBTRACT with a value")

func (c *conn) incrementalAlterConfigs(r *kmsg.IncrementalAlterConfigsRequest) *kmsg.IncrementalAlterConfigsResponse {
	resp, all := kmsg.NewPtrIncrementalAlterConfigsResponse(), make([]alteration, len(r.Resources))
	for i, asked := range r.Resources {
		a := &all[i]
		a.kind, a.name = asked.ResourceType, asked.ResourceName
		for _, e := range asked.Configs {
			edit, op := topicconfig.SetOrDelete(e.Name, e.Value), topicconfig.Operation(e.Op)
			if op < topicconfig.Set || op > topicconfig.Subtract || e.Value == nil && op != topicconfig.Delete {
				a.refusal = errInvalidEdit
			}
			edit.Operation = op
			a.change.Edits = append(a.change.Edits, edit)
		}
	}
	c.alterEach(all, r.ValidateOnly, func(key configResource, err error) {
		resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{ResourceType: key.kind,
			ResourceName: key.name, ErrorCode: codeOf(err), ErrorMessage: messageOf(err)})
	})
	return resp
}

func (c *conn) alterEach(all []alteration, validateOnly bool, respond func(configResource, error)) {
	deadline := time.Now().Add(alterTimeout)
	defer c.session.EndPreauthorization()
	forEachTopic(c, all, func(a alteration) configResource { return a.configResource }, func(a alteration) error {
		switch {
		case a.kind != kmsg.ConfigResourceTypeTopic:
			return errorf(codeInvalidRequest, "only topics can be reconfigured; a node reads its configuration file")
		case a.refusal != nil:
			return a.refusal
		}
		if _, err := c.findTopicToChange(a.name, deadline, nil); err != nil {
			return err
		}
		err := c.session.ConfigureTopic(a.name, a.change, validateOnly)
		return topologyError(a.name, err)
	}, respond)
}
