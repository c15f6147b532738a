package mgmt

import (
	"cmp"
	"math"
	"strings"

	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/queue"
)

// arguments lists the arguments that queues and exchanges can be declared with, so that forms and
// scripts need no list of their own.
func (c *request) arguments() (all []api.Argument, _ error) {
	for _, a := range queue.DeclareArguments() {
		all = append(all, argumentOf("queue", &a))
	}
	for _, a := range exchange.DeclareArguments() {
		v := queue.ArgumentInfo{Name: a.Name, Types: a.Types, Kind: a.Kind, Min: a.Min, Max: math.MaxInt64,
			Choices: a.Choices, Description: a.Description}
		if a.Name == "alternate-exchange" {
			v.Policy = a.Name
		}
		all = append(all, argumentOf("exchange", &v))
	}
	return all, nil
}

func argumentOf(owner string, a *queue.ArgumentInfo) api.Argument {
	isNumber := a.Kind == "count" || a.Kind == "duration" || a.Kind == "octets"
	return api.Argument{Name: a.Name, Policy: nonZero(a.Policy), Types: a.Types, For: owner, Kind: a.Kind,
		Choices: a.Choices, Least: known(a.Min, isNumber), Most: known(a.Max, isNumber && a.Max < math.MaxInt64),
		Effect: a.Description != "", Text: cmp.Or(a.Description, "Accepted for compatibility; it has no effect.")}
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
