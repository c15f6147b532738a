package mgmt

import (
	"cmp"
	"math"
	"strings"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/message"
	"github.com/leveretmq/leveret/queue"
)

// arguments lists the arguments that queues and exchanges can be declared with, so that forms and
// scripts need no list of their own.
func (c *request) arguments() error {
	all := []object{}
	for _, a := range queue.DeclareArguments() {
		all = append(all, argumentObject("queue", &a))
	}
	for _, a := range exchange.DeclareArguments() {
		v := queue.ArgumentInfo{Name: a.Name, Types: a.Types, Kind: a.Kind, Min: a.Min, Max: math.MaxInt64,
			Choices: a.Choices, Description: a.Description}
		if a.Name == "alternate-exchange" {
			v.Policy = a.Name
		}
		all = append(all, argumentObject("exchange", &v))
	}
	return c.respond(all)
}

// argumentObject describes one argument. owner is "queue" or "exchange". Fields that do not apply
// are null.
func argumentObject(owner string, a *queue.ArgumentInfo) object {
	var policy, minValue, maxValue any
	if a.Policy != "" {
		policy = a.Policy
	}
	if a.Kind == "count" || a.Kind == "duration" || a.Kind == "octets" {
		if minValue = a.Min; a.Max < math.MaxInt64 {
			maxValue = a.Max
		}
	}
	return object{{"name", a.Name}, {"policy", policy}, {"types", a.Types}, {"for", owner}, {"kind", a.Kind},
		{"choices", append([]string{}, a.Choices...)},
		{"least", minValue}, {"most", maxValue}, {"effect", a.Description != ""}, {"text", cmp.Or(a.Description, "Accepted for compatibility; it has no effect.")}}
}

// normalizeQueueArguments converts the durations and sizes of a declaration in place. It keeps a text that is among
// the stored arguments of an existing queue, so that the declaration stays equivalent.
func normalizeQueueArguments(args, stored message.Table) error {
	queue.NormalizeArguments(args)
	for i, f := range args {
		key, isExtension := strings.CutPrefix(f.Name, "x-")
		text, isText := f.Value.(string)
		if old, _ := stored.Get(f.Name); !isExtension || !isText || old == text {
			continue
		}
		if err := queue.ExplainSetting(key, text); err != nil {
			return badField(f.Name, err.Error())
		}
		if key == "consumer-timeout" { // NormalizeArguments skips it
			args[i].Value = queue.NormalizeSetting(key, text)
		}
	}
	return nil
}
