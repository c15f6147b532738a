package broker

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/exchange"
	"github.com/leveretmq/leveret/internal/upgrade"
)

const maxLoggedSchedules = 100

// finish creates the exchanges, queues and bindings, and waits until everything is stored. If ctx
// is cancelled, it skips the remaining items.
func (i *importer) finish(ctx context.Context) (ImportReport, error) {
	err := applyInChunks(ctx, i, "exchanges", i.exchanges, i.applyExchange)
	if err == nil {
		err = applyInChunks(ctx, i, "queues", i.queues, i.applyQueue)
	}
	if err == nil {
		err = applyInChunks(ctx, i, "bindings", i.bindings, i.applyBinding)
	}
	if err == nil {
		err = i.pruneRoutes(ctx)
	}
	if err == nil {
		err = i.b.updates.administer(ctx, func() ([]meta.Change, error) {
			i.b.lastImport = i.report
			return nil, nil
		})
	}
	if err != nil {
		return ImportReport{}, err
	}
	if n := i.report.CountSkipped(); n > 0 {
		i.b.opt.Logger.Warn("the import has skipped definitions; the preceding warnings give each reason", "skipped", n)
	}
	for _, s := range i.report.Schedules[:min(len(i.report.Schedules), maxLoggedSchedules)] {
		if len(s.Next) > 0 {
			i.b.opt.Logger.Info("imported a schedule", "vhost", s.VHost, "schedule", s.Name,
				"next_run", time.UnixMilli(s.Next[0]).UTC().Format(time.RFC3339))
		}
	}
	return i.report, nil
}

// applyInChunks creates the items of a section, and releases mu between chunks so that clients are
// not blocked. apply is called with mu held, and must expect that an item's dependencies have been
// deleted in the meantime.
func applyInChunks[T any](
	ctx context.Context, i *importer, section string, items []T, apply func(*T) []meta.Change,
) error {
	for done := 0; done < len(items); {
		if err := ctx.Err(); err != nil {
			return err
		}
		chunk := items[done:min(done+chunkSize, len(items))]
		for k := range chunk {
			i.prematch(&chunk[k])
		}
		err := i.b.updates.applyChangeNoWait(ctx, func() (cs []meta.Change) {
			for k := range chunk {
				cs = append(cs, apply(&chunk[k])...)
			}
			return cs
		})
		if err != nil {
			return err
		}
		clear(chunk) // the created objects have their own copies
		done += len(chunk)
		i.logProgress("importing definitions", section, done)
	}
	return nil
}

// progressInterval is how often the progress of an import is logged.
const progressInterval = 5 * time.Second

func (i *importer) logProgress(what, section string, done int) {
	if now := i.b.opt.Clock.Now(); now.Sub(i.lastProgress) >= progressInterval {
		i.lastProgress = now
		i.b.opt.Logger.Info(what, "section", section, "done", done)
	}
}

// prematch matches policies against an exchange or queue that is about to be created.
func (i *importer) prematch(def any) {
	switch def := def.(type) {
	case *meta.Exchange:
		i.b.prematch(def.VHost, policyTarget{def.Name, "exchanges"})
	case *meta.Queue:
		i.b.prematch(def.VHost, queueTarget(def.Name, def.Arguments))
	}
}

// vhost returns a virtual host, or nil if it has been deleted in the meantime. mu must be held.
func (i *importer) vhost(name string) *vhost {
	if v := i.b.vhosts[name]; v != nil && !v.deleted {
		return v
	}
	return nil
}

// targetVHost is vhost, but reports the item that a deleted virtual host leaves out.
func (i *importer) targetVHost(section, vhost, name string) *vhost {
	v := i.vhost(vhost)
	if v == nil {
		i.skip(section, vhost, name, "skipped: the virtual host was deleted during the import")
	}
	return v
}

// applyExchange creates an exchange unless one of that name exists.
func (i *importer) applyExchange(def *meta.Exchange) []meta.Change {
	v := i.targetVHost("exchanges", def.VHost, def.Name)
	if v == nil || !i.shouldCreateExchange(v, def) {
		return nil
	}
	return i.b.newExchange(*def)
}

// shouldCreateExchange reports whether the import creates an exchange, and adds any warnings. mu
// must be held, at least for reading.
func (i *importer) shouldCreateExchange(v *vhost, def *meta.Exchange) bool {
	if x := v.exchanges[def.Name]; x != nil {
		i.compareExchange(x.def, def)
		return false
	}
	err := cmp.Or(i.b.Limits.checkNewExchange(def.Kind), i.b.checkHidesNoStream(v, def.Name, def.Arguments))
	if err != nil {
		i.skip("exchanges", def.VHost, def.Name, "skipped: %s", errorText(err))
		return false
	}
	if !exchange.IsKnownType(def.Kind) && def.Kind != exchange.FederationUpstream {
		i.warn("exchanges", def.VHost, def.Name,
			"exchange type %s is not supported: the exchange is stored but routes no messages", def.Kind)
	}
	return true
}

// applyQueue creates a queue unless one of that name exists.
func (i *importer) applyQueue(def *meta.Queue) []meta.Change {
	b, q := i.b, *def
	if v := i.targetVHost("queues", q.VHost, q.Name); v == nil || !i.shouldCreateQueue(v, def) {
		return nil
	}
	id, cs := b.meta.NextID()
	q.ID, q.User = id, b.events.actor
	cs = append(cs, b.Placer.placeQueue(&q)...)
	if _, err := b.addQueue(&q, nil); err != nil { // a stream's files cannot be created
		i.skip("queues", q.VHost, q.Name, "skipped: %s", errorText(err))
		return cs
	}
	cs = append(cs, useCompaction(b.compacts, q.Flags())...)
	return append(cs, b.meta.PutQueue(&q)...)
}

// shouldCreateQueue reports whether the import creates a queue, and adds any warnings. mu must be
// held, at least for reading.
func (i *importer) shouldCreateQueue(v *vhost, q *meta.Queue) bool {
	if old := v.queues[q.Name]; old != nil {
		i.compareQueue(old.def, q, queueDifference(old, q))
		return false
	}
	if strings.HasPrefix(q.Name, statePrefix) {
		i.skip("queues", q.VHost, q.Name, "skipped: the prefix '%s' is reserved for the broker's state queues",
			statePrefix)
		return false
	}
	if err := cmp.Or(i.b.Limits.checkNewQueue(q.VHost, q.Name, q.Arguments), ValidateQueue(q)); err != nil {
		i.skip("queues", q.VHost, q.Name, "skipped: %s", errorText(err))
		return false
	}
	if x := v.exchanges[q.Name]; x != nil {
		i.warnAboutHiddenStream(x.def, q)
	}
	return true
}

// warnAboutHiddenStream does not skip the stream, because the broker that exported both has clients for both.
func (i *importer) warnAboutHiddenStream(x *meta.Exchange, q *meta.Queue) {
	if marksSuperStream(x.Arguments) && declaresStream(q.Arguments) {
		i.warn("queues", q.VHost, q.Name, "a super stream has the same name, and hides this stream from Kafka clients")
	}
}

// applyBinding creates a binding if its source and destination exist.
func (i *importer) applyBinding(def *meta.Binding) []meta.Change {
	bd := *def
	v := i.targetVHost("bindings", bd.VHost, bd.Source+" -> "+bd.Dest)
	if v == nil {
		return nil
	}
	if _, exists := v.dest(&bd); !exists || v.exchanges[bd.Source] == nil {
		i.warnDanglingBinding(&bd)
		return nil
	}
	if i.hasBinding(&bd) {
		return nil
	}
	cs, _ := i.b.meta.PutBinding(&bd)
	i.b.addRoute(&bd)
	if q := v.queues[bd.Dest]; !bd.ToExchange {
		if args, _ := upgrade.PartitionArguments(v.exchanges[bd.Source].def, q.def); args != nil {
			cs = append(cs, setStreamArguments(i.b, q, args)...)
		}
	}
	if r := v.replayFor(&bd); r.state != nil {
		i.b.updates.onCommit(func() { r.send(i.b.commits) })
	}
	return cs
}

func (i *importer) warnDanglingBinding(bd *meta.Binding) {
	i.skip("bindings", bd.VHost, bd.Source+" -> "+bd.Dest,
		"skipped: the source or destination of the binding does not exist")
}
