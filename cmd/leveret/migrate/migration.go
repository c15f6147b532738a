package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// manyShovels is the number of shovels above which the command warns about their connections.
const manyShovels = 1000

// migration is one run of the command.
type migration struct {
	*options
	rabbit  *rabbit // nil for --cancel without a URL
	leveret leveret
	out     *printer

	id     string // see rabbit.id
	record record
	queues []*queue // of the selected virtual hosts, sorted
}

func (m *migration) run(ctx context.Context) error {
	if err := m.identify(ctx); err != nil {
		return err
	}
	shovels, err := m.leveret.shovelParameters(ctx, m.id)
	if err != nil {
		return err
	}
	if m.cancel {
		return m.cancelShovels(ctx, shovels)
	}
	if m.record, err = m.leveret.record(ctx, m.id); err != nil {
		return err
	}
	if m.selection.flags() == "" && m.record.Selection.flags() != "" {
		m.selection = m.record.Selection
		m.out.line("Using the selection of the previous run: %s. To select everything, pass --include '.'",
			m.selection.flags())
		if err := m.selection.compile(); err != nil {
			return err
		}
	}
	if m.finish && m.record.Imported == nil {
		return errors.New("no migration from this RabbitMQ has started; run the command without --finish first")
	}
	var source definitions
	if err := m.rabbit.get(ctx, "definitions", &source); err != nil {
		return err
	}
	// Everything that can be checked is checked before the first change. A dry run shows the plan in spite of problems.
	problems := m.prepare(ctx, source, shovels)
	if problems != nil && (!m.dryRun || m.finish) {
		return problems
	}
	if m.finish {
		return m.finishShovels(ctx)
	}
	if err := m.checkProtocols(ctx); err != nil {
		return err
	}
	if m.record.Imported != nil && !m.reimport {
		m.out.line("Resuming with %s. Only new definitions are imported.", count(int64(len(shovels)), "shovel"))
	}
	if err := m.importDefinitions(ctx, source); err != nil {
		return errors.Join(problems, err)
	}
	switch {
	case m.dryRun:
		return errors.Join(problems, m.showPlan(ctx))
	case m.until == "imported":
		return nil
	}
	if err := m.repairShovels(ctx, shovels); err != nil {
		return err
	}
	return m.watch(ctx)
}

// identify checks that the two brokers are a Leveret and another one.
func (m *migration) identify(ctx context.Context) error {
	if err := m.leveret.checkIsLeveret(ctx); err != nil || m.rabbit == nil {
		return err
	}
	r := m.rabbit
	if err := r.identify(ctx); err != nil {
		if m.cancel {
			err = fmt.Errorf("%w. To cancel without RabbitMQ, omit the URL", err)
		}
		return err
	}
	if same, err := m.leveret.is(ctx, r.overview); err != nil || same {
		return cmp.Or(err, fmt.Errorf("%s is the Leveret cluster that you are migrating to; pass the URL of "+
			"RabbitMQ's management API", r.base))
	}
	m.id = r.id()
	m.out.line("Source: RabbitMQ %s, cluster %q, at %s", r.Version, r.ClusterName, r.base)
	return nil
}

// prepare lists the queues, and returns all reasons why their messages cannot move.
func (m *migration) prepare(ctx context.Context, source definitions, shovels []shovelParameter) error {
	vhosts := source.names("vhosts")
	for _, name := range m.selection.VHosts {
		if !vhosts[name] {
			return fmt.Errorf("RabbitMQ has no virtual host %q; list them with: rabbitmqctl list_vhosts", name)
		}
	}
	if m.until == "imported" {
		return nil
	}
	listed, err := listQueues(ctx, m.rabbit, withoutFigures)
	if err != nil {
		return err
	}
	outside := int64(0)
	for _, p := range shovels {
		if !m.selection.hasQueue(p.queue()) {
			outside++
			continue
		}
		info := cmp.Or(listed[p.queue()], &queueInfo{object: p.queue()})
		m.queues = append(m.queues, &queue{queueInfo: *info, hasShovel: true, state: checking})
	}
	if outside > 0 {
		m.out.warn("the selection does not cover %s of an earlier run, which this run ignores; list the "+
			"shovels with: leveret ctl shovel_status", count(outside, "shovel"))
	}
	m.addQueues(listed)
	if err := m.selectSessions(ctx); err != nil {
		return err
	}
	if n := len(m.moving()); n > manyShovels {
		m.out.warn("%d shovels need as many connections to RabbitMQ; if that exceeds its limits, migrate in "+
			"batches with --include", n)
	}
	return errors.Join(m.leveret.checkShovelPlugin(ctx), m.checkAccess(ctx, source))
}

// addQueues adds the queues that are new in a listing, and forgets the skipped queues that are gone.
func (m *migration) addQueues(listed map[object]*queueInfo) {
	known := map[object]bool{}
	m.queues = slices.DeleteFunc(m.queues, func(q *queue) bool {
		known[q.object] = q.hasShovel || listed[q.object] != nil
		return !known[q.object]
	})
	for key, info := range listed {
		if !known[key] && m.selection.hasVHost(key.VHost) {
			m.queues = append(m.queues, &queue{queueInfo: *info, skip: m.whySkipped(info), state: checking})
		}
	}
	slices.SortFunc(m.queues, func(a, b *queue) int {
		return cmp.Or(strings.Compare(a.VHost, b.VHost), strings.Compare(a.Name, b.Name))
	})
}

func (m *migration) whySkipped(q *queueInfo) string {
	if !m.selection.hasQueue(q.object) {
		return cmp.Or(q.whyTemporary(), "not selected")
	}
	if q.isMQTTSession() {
		return cmp.Or(q.whyTemporary(), mqttSession)
	}
	return q.whyTemporary()
}

// moving returns the queues whose messages move.
func (m *migration) moving() []*queue {
	return slices.DeleteFunc(slices.Clone(m.queues), func(q *queue) bool { return q.skip != "" })
}

// checkAccess checks that a shovel could connect to each virtual host, and read from each queue.
func (m *migration) checkAccess(ctx context.Context, source definitions) error {
	r := m.rabbit
	if err := r.locateAMQP(); err != nil {
		return err
	}
	if host := m.leveret.node.Host(); host != "" && !isLoopback(host) && isLoopback(r.amqp.Hostname()) {
		return fmt.Errorf("the shovels run on %s, where %s is not this machine; pass an address at which Leveret "+
			"reaches RabbitMQ with --amqp-uri", host, r.amqp.Hostname())
	}
	// By virtual host and permission; nil if RabbitMQ alone can tell, as with LDAP or a lookahead.
	allowed := map[object]*regexp.Regexp{}
	for _, p := range source["permissions"] {
		for _, name := range r.neededPermissions() {
			if pattern := p.text(name); p.text("user") == r.amqp.User.Username() && !strings.Contains(pattern, "{") {
				allowed[object{p.text("vhost"), name}], _ = regexp.Compile(cmp.Or(pattern, "^$"))
			}
		}
	}
	var problems []error
	reported := map[string]bool{}
	for _, q := range m.moving() {
		if reported[q.VHost] {
			continue
		}
		_, err := r.connect(ctx, q.VHost)
		if err != nil && !isRefusedVHost(err) {
			return err
		}
		for _, name := range r.neededPermissions() {
			if re := allowed[object{q.VHost, name}]; err == nil && re != nil && !re.MatchString(q.Name) {
				err = fmt.Errorf("the RabbitMQ user %q may not %s queue %v; %s, or skip the queue with --exclude",
					r.amqp.User.Username(), name, q.object, r.grantAdvice(q.VHost))
			}
		}
		problems, reported[q.VHost] = append(problems, err), err != nil
	}
	return errors.Join(problems...)
}

// showPlan prints what a real run would do with each queue.
func (m *migration) showPlan(ctx context.Context) error {
	if len(m.queues) > 0 {
		// Asking the queues themselves would count as using them, and so postpone their x-expires.
		figures, err := listQueues(ctx, m.rabbit, withStatistics)
		if err != nil {
			return err
		}
		targets, err := listQueues(ctx, m.leveret, withStatistics)
		if err != nil {
			return err
		}
		rows := [][]string{{"VHOST", "QUEUE", "TYPE", "MESSAGES", "CONSUMERS", "PLAN"}}
		for _, q := range m.queues {
			source, messages, consumers := cmp.Or(figures[q.object], &q.queueInfo), "?", "?"
			if source.Messages != nil {
				messages, consumers = number(*source.Messages), number(source.Consumers)
			}
			target := cmp.Or(targets[q.object], &queueInfo{Arguments: source.Arguments, Policy: source.Policy})
			rows = append(rows, []string{q.VHost, q.Name, q.Type, messages, consumers, m.plan(q, source, target)})
		}
		m.out.table(rows)
		m.out.line("The figures are from RabbitMQ's statistics, which lag by several seconds.")
	}
	m.out.line("Dry run: nothing was changed.")
	return nil
}

func (m *migration) plan(q *queue, source, target *queueInfo) string {
	_, hold := holdBack(source, target)
	switch {
	case q.skip != "":
		return "skip: " + q.skip
	case q.hasShovel:
		return "keep the shovel"
	case q.isStream() && target.Ready > 0:
		return "skip: " + streamNotEmpty
	case q.isStream():
		return "copy"
	case m.leavesRetries(source.Consumers, target):
		return retriesWait
	}
	if m.warnAboutBCC(target); hold != "" && !m.allowDrops {
		return hold
	}
	return "move"
}
