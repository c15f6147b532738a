package broker

import (
	"cmp"
	"encoding/json"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/internal/pcre"
)

// What arrives as JSON must not be larger than what an AMQP frame can carry. These checks apply to input only: stored
// values, and the definitions that a node imports at startup, keep working.

const (
	defaultFrameMax = 128 << 10
	frameOverhead   = 8
	// contentOverhead is what a content header has in addition to the properties.
	contentOverhead = 12
	// identityBytes leaves room for the names and defaults that an export adds to the body of a PUT.
	identityBytes = 4 << 10
)

func (ls *Limits) frameMax() int { return cmp.Or(ls.opt.FrameMax, defaultFrameMax) }

// MaxDefinitionBytes returns the limit for the JSONSize.Bytes of one policy, parameter, user or other definition.
func (ls *Limits) MaxDefinitionBytes() int {
	return max(ls.frameMax(), defaultFrameMax, ls.opt.Rules.GlobalValueSize+identityBytes)
}

// CheckArguments refuses the arguments of a queue, exchange or binding that no AMQP client could send.
func (ls *Limits) CheckArguments(args message.Table) error {
	return ls.checkFrame("arguments", len(message.AppendTable(nil, args)))
}

// CheckPropertiesSize refuses encoded properties that no AMQP client could send or receive.
func (ls *Limits) CheckPropertiesSize(properties []byte) error {
	return ls.checkFrame("properties and headers", contentOverhead+len(properties))
}

func (ls *Limits) checkFrame(what string, size int) error {
	if size += frameOverhead; size > ls.frameMax() {
		return invalidf("the %s need an AMQP frame of %d bytes, but frame_max is %d; make them smaller", what, size,
			ls.frameMax())
	}
	return nil
}

// CheckPatternCosts refuses regular expressions that are too expensive to compile.
func CheckPatternCosts(patterns ...string) error {
	for _, p := range patterns {
		if err := pcre.CheckCost(p); err != nil {
			return invalidf("the regular expression %.64q is too large: %v", p, err)
		}
	}
	return nil
}

// checkPolicyPatterns is CheckPatternCosts for the JSON of a policy.
func checkPolicyPatterns(body json.RawMessage) error {
	policy, _ := decodeObject(body)
	definition, _ := objectOfPairs(policy["definition"]).(map[string]any)
	pattern, _ := policy["pattern"].(string)
	upstreams, _ := definition["federation-upstream-pattern"].(string)
	return CheckPatternCosts(pattern, upstreams)
}

// checkInput runs a check, unless the node imports its own files at startup.
func (i *importer) checkInput(check func() error) error {
	if i.access != nil {
		return nil
	}
	return check()
}

// checkItemSize refuses a definition that the HTTP API would refuse by itself.
func (i *importer) checkItemSize(item definitionItem) error {
	if item.section == "exchanges" || item.section == "queues" || item.section == "bindings" {
		return nil // see parseArguments
	}
	if size, limit := MeasureJSON(item.raw).Bytes, i.b.Limits.MaxDefinitionBytes(); size > limit+identityBytes {
		return invalidf("the definition has %d bytes, and the limit is %d; make it smaller, or raise frame_max", size, limit)
	}
	return nil
}

func (i *importer) parseArguments(raw json.RawMessage) (message.Table, error) {
	args, err := ParseTable("arguments", raw)
	return args, cmp.Or(err, i.checkInput(func() error { return i.b.Limits.CheckArguments(args) }))
}
