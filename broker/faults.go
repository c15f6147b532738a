package broker

import (
	"bytes"

	"github.com/leveretmq/leveret/broker/fault"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// Fault rules are ordinary runtime parameters, so every node stores and replicates them, whatever its version
// or mode. Only a node in testing mode mirrors them into its fault.Injector. Every change of a rule
// must therefore go through Parameters.storeParameter or Parameters.removeParameter.

// Faults holds the fault rules that are in effect.
type Faults struct {
	*topology
	opt      *Options
	injector *fault.Injector // nil unless Options.Testing is set
}

// TestingModeAdvice tells the user how to turn testing mode on.
const TestingModeAdvice = "start the node with --testing or LEVERET_TESTING=1"

// Injector returns the node's fault injector, or nil if the node is not in testing mode.
func (fs *Faults) Injector() *fault.Injector { return fs.injector }

// Faults returns the fault rules of the session's virtual host, or nil if the node is not in testing mode.
func (s *Session) Faults() *fault.Set { return s.b.Faults.Of(s.vhost.name) }

// Of returns the fault rules of a virtual host. It returns nil if the node is not in testing mode or the
// virtual host does not exist.
func (fs *Faults) Of(vhost string) *fault.Set {
	if fs.injector == nil {
		return nil
	}
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	if fs.vhosts[vhost] == nil {
		return nil
	}
	return fs.injector.VHost(vhost)
}

// load activates the stored rules at startup if the node is in testing mode.
func (fs *Faults) load() {
	if fs.opt.Testing {
		fs.injector = fault.NewInjector(fs.opt.Clock, fs.opt.Logger)
	}
	stored := 0
	for _, p := range fs.meta.Parameters {
		stored += boolToInt(p.Component == fault.Component)
		if rules := fs.rulesFor(p.ParameterName); rules != nil {
			rules.Put(p.Name, p.Value)
		}
	}
	switch {
	case fs.opt.Testing:
		fs.opt.Logger.Warn("testing mode is on: clients can inject faults and administrators can advance the clock; "+
			"do not use --testing or LEVERET_TESTING in production", "fault_rules", stored)
	case stored > 0:
		fs.opt.Logger.Warn("stored fault rules have no effect, because testing mode is off; "+
			"delete them with `rabbitmqctl clear_parameter fault NAME`", "fault_rules", stored)
	}
}

// rulesFor returns the set to which a parameter belongs, or nil if it is not a fault rule in effect.
func (fs *Faults) rulesFor(n meta.ParameterName) *fault.Set {
	if fs.injector == nil || n.Component != fault.Component {
		return nil
	}
	return fs.injector.VHost(n.VHost)
}

func checkFaultRule(value []byte) error {
	if _, err := fault.ParseRule(value); err != nil {
		return invalidf("Validation failed\n\n%s\n", err)
	}
	return nil
}

// checkCount refuses parameters that would give a virtual host too many rules. mu must be held.
func (fs *Faults) checkCount(vhost string, added ...meta.Parameter) error {
	names := map[string]bool{}
	note := func(n meta.ParameterName) {
		if n.Component == fault.Component && n.VHost == vhost {
			names[n.Name] = true
		}
	}
	for n := range fs.meta.Parameters {
		note(n)
	}
	for _, p := range added {
		note(p.ParameterName)
	}
	if len(names) > fault.MaxRules {
		return invalidf("Validation failed\n\nvirtual host '%s' can have at most %d fault rules; delete unused rules\n",
			vhost, fault.MaxRules)
	}
	return nil
}

// readFaultRule checks an imported rule, and reports whether to store it. Outside testing mode the rule is
// skipped, so that the definitions of a test broker neither stop another node from starting nor leave rules on it.
func (i *importer) readFaultRule(p DefinedParameter) (store bool, err error) {
	if i.b.Faults.injector == nil {
		i.skip("parameters", p.VHost, p.Name, "the fault rule is skipped, because testing mode is off; to use it, %s",
			TestingModeAdvice)
		return false, nil
	}
	if !i.faultVHosts[p.VHost] {
		i.faultVHosts[p.VHost] = true
		i.checks = append(i.checks, func() error { return i.b.Faults.checkCount(p.VHost, i.parameters...) })
	}
	return true, checkFaultRule(p.Value)
}

// NextConfirmTag returns the number that the next publish gets. The publisher must be in confirm mode.
func (p *Publisher) NextConfirmTag() uint64 {
	p.confirms.mu.Lock()
	defer p.confirms.mu.Unlock()
	return p.confirms.last + p.unflushed + 1
}

// PublishRefused takes the place of Publish for a message that no queue may get, and responds as if a full
// queue had refused it.
func (p *Publisher) PublishRefused() {
	if p.tx != nil {
		p.tx.refused = true
		return
	}
	if tag := p.skipTag(); p.confirms != nil {
		p.unroutableTags = append(p.unroutableTags, tag)
	}
}

// PublishUnroutable takes the place of Publish for a message that no queue may get, and responds as if no
// binding had matched.
func (p *Publisher) PublishUnroutable(pub *message.Publish, props, body []byte) error {
	if err := p.Check(pub.Exchange); err != nil {
		return err
	}
	if p.tx != nil {
		if err := p.growTx(len(pub.Route) + len(props) + len(body)); err != nil {
			return err
		}
		m := txMessage{x: p.x, pub: message.Publish{Mandatory: pub.Mandatory}}
		m.Content = queue.Content{Route: bytes.Clone(pub.Route), Props: bytes.Clone(props), Body: bytes.Clone(body)}
		p.tx.messages = append(p.tx.messages, m)
		p.uncommitted.Add(1)
		return nil
	}
	p.skipTag()
	p.count(len(body), 0, false, pub.Mandatory)
	if pub.Mandatory {
		p.returner.Return(message.NoRoute, "NO_ROUTE", queue.Content{Route: pub.Route, Props: props, Body: body})
	}
	return nil
}

// skipTag numbers a publish that is not added to the batch.
func (p *Publisher) skipTag() uint32 {
	if p.unflushed == 0 && p.confirms != nil {
		p.confirms.lastAborted = p.s.b.commits.lastAborted.Load()
	}
	p.unflushed++
	return uint32(p.unflushed)
}
