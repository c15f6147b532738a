package broker

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// Administrative changes publish the keys and headers that RabbitMQ 3.10.8 sent for the same calls.
func TestOperatorEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, s *Session) {
		b := s.b
		must := func(errs ...error) {
			t.Helper()
			for _, err := range errs {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		must(b.EnableEvents("/"))
		declareQueue(t, s, "events")
		bind(t, s, eventExchange, "events", "#")
		received(t, s, "events")
		ctx := WithActor(t.Context(), "ann")
		secret, other := "secret", "other"
		_, err := b.Users.Put(ctx, UserOptions{Name: "bob", Password: &secret, Tags: []string{"management"}})
		must(err)
		_, err = b.Users.Put(t.Context(), UserOptions{Name: "bob", Password: &other, Tags: []string{"management"}})
		must(err)
		_, err = b.Users.Put(ctx, UserOptions{Name: "bob", Tags: []string{"management", "policymaker"}, Limits: json.RawMessage(`{"max-channels":5}`)})
		must(err, b.Users.ClearLimit(ctx, "bob", ""))
		_, err = b.VHosts.Put(ctx, VHostOptions{Name: "vx", Description: new("d")})
		must(err, b.VHosts.setVHostLimits(ctx, "vx", json.RawMessage(`{"max-queues":5}`)), b.VHosts.ClearLimit(ctx, "vx", ""))
		_, err = b.Users.PutPermission(ctx, meta.Permission{User: "bob", VHost: "vx", Configure: "a", Write: "b", Read: "c"})
		must(err)
		_, err = b.Users.PutTopicPermission(ctx,
			meta.TopicPermission{User: "bob", VHost: "vx", Exchange: "amq.topic", Write: "b", Read: "c"})
		must(err)
		pol := meta.PolicyName{VHost: "vx", Name: "pol"}
		_, err = b.Policies.Put(ctx, meta.Policy{
			PolicyName: pol, Pattern: "^a", ApplyTo: "queues", Definition: json.RawMessage(`{"max-length":5}`),
		})
		must(err, b.Policies.Delete(ctx, pol), b.Users.DeletePermission(ctx, "vx", "bob"),
			b.Users.DeleteTopicPermissions(ctx, "vx", "bob", nil), b.Users.Delete(ctx, "bob"))
		_, err = b.Parameters.PutGlobal(ctx, meta.GlobalParameter{Name: "g", Value: json.RawMessage(`{"a":[1,"x"]}`)})
		must(err, b.Parameters.DeleteGlobal(ctx, "g"), b.VHosts.Delete(ctx, "vx"))
		b.Alarms.Set("memory", true)
		b.Alarms.Set("memory", false)
		got := received(t, s, "events")
		made := strings.Repeat("exchange.created ", len(predeclared))
		gone := strings.Repeat("exchange.deleted ", len(predeclared))
		want := "user.created user.tags.set user.password.changed user.password.cleared user.tags.set user.limits.set user.limits.cleared " +
			"vhost.created " + made + "vhost.limits.set vhost.limits.cleared permission.created topic.permission.created policy.set policy.cleared " +
			"permission.deleted topic.permission.deleted user.deleted parameter.set parameter.cleared " + gone + "vhost.deleted alarm.set alarm.cleared"
		if keysIn(got) != want {
			t.Fatalf("events\n%s, want\n%s", keysIn(got), want)
		}
		checkOperatorEvents(t, got)
	})
}

func checkOperatorEvents(t *testing.T, got []systemMessage) {
	t.Helper()
	ann := stringHeader("user_who_performed_action", "ann")
	for key, want := range map[string]message.Table{
		"user.created":             {stringHeader("name", "bob"), ann},
		"user.password.changed":    {stringHeader("name", "bob"), stringHeader("user_who_performed_action", internalUser)},
		"user.limits.set":          {stringHeader("name", "limits"), stringHeader("username", "bob"), {Name: "max-channels", Value: int64(5)}, ann},
		"vhost.limits.set":         {stringHeader("name", "limits"), stringHeader("vhost", "vx"), {Name: "max-queues", Value: int64(5)}, ann},
		"permission.created":       {stringHeader("user", "bob"), stringHeader("vhost", "vx"), stringHeader("configure", "a"), stringHeader("write", "b"), stringHeader("read", "c"), ann},
		"permission.deleted":       {stringHeader("user", "bob"), stringHeader("vhost", "vx"), ann},
		"topic.permission.created": {stringHeader("user", "bob"), stringHeader("vhost", "vx"), stringHeader("exchange", "amq.topic"), stringHeader("write", "b"), stringHeader("read", "c"), ann},
		"policy.set": {stringHeader("name", "pol"), stringHeader("vhost", "vx"), stringHeader("pattern", "^a"), stringHeader("apply-to", "queues"), {Name: "priority", Value: int64(0)},
			{Name: "definition", Value: message.Table{{Name: "max-length", Value: int64(5)}}}, ann},
		"parameter.set": {stringHeader("name", "g"), {Name: "value", Value: message.Table{{Name: "a", Value: message.Array{int64(1), "x"}}}}, ann},
		"vhost.deleted": {stringHeader("name", "vx"), ann},
	} {
		i := slices.IndexFunc(got, func(n systemMessage) bool { return n.key == key })
		h := slices.DeleteFunc(slices.Clone(got[i].props.Headers), func(f message.Field) bool { return f.Name == "timestamp_in_ms" })
		if fmt.Sprint(h) != fmt.Sprint(want) {
			t.Errorf("%s:\n%v, want\n%v", key, h, want)
		}
	}
}
