package broker

import (
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// This file compares the exchanges, queues and bindings of an import with those that exist. Importing a node's own
// export must change nothing and skip nothing.

// importedForm returns a string that is equal for arguments that a definitions file cannot tell apart. An export
// loses the types of AMQP and bytes that are not UTF-8, and an import sorts the fields of nested tables.
func importedForm(args message.Table) string {
	if imported, err := ParseTable("arguments", jsonOfTable(args)); err == nil { // else no import has such arguments
		args = imported
	}
	return string(message.AppendTable(nil, args))
}

// compareExchange reports an exchange that differs from the one that has its name.
func (i *importer) compareExchange(old, def *meta.Exchange) {
	if old.Kind != def.Kind || old.Durable != def.Durable || old.AutoDelete != def.AutoDelete ||
		old.Internal != def.Internal || importedForm(old.Arguments) != importedForm(def.Arguments) {
		i.conflict("exchanges", def.VHost, def.Name, "", diffFields(fieldsOf(old), fieldsOf(def)))
	}
}

// queueDifference returns the error that a client would get for declaring def, unless def is the export of old.
func queueDifference(old *queueRef, def *meta.Queue) error {
	err := old.CheckEquivalent(def.Durable, def.AutoDelete, def.Arguments)
	if err != nil && importedForm(exportedArguments(old.def)) == importedForm(def.Arguments) {
		return old.CheckEquivalent(def.Durable, def.AutoDelete, old.def.Arguments)
	}
	return err
}

// compareQueue reports the difference between a queue and the one that has its name, if there is one.
func (i *importer) compareQueue(old, q *meta.Queue, difference error) {
	if difference != nil {
		i.conflict("queues", q.VHost, q.Name, ": "+errorText(difference), diffFields(fieldsOf(old), fieldsOf(q)))
	}
}

func (i *importer) conflict(section, vhost, name, detail string, changes []PlannedChange) {
	i.addWarning(ImportWarning{Section: section, VHost: vhost, Name: name, Skipped: true, Conflict: true,
		Text: "already exists with different properties and was not changed" + detail, Changes: changes})
}

// bindingIndex has the existing bindings with arguments, so that an import searches each destination only once.
type bindingIndex map[bindingDest]map[bindingForm]*meta.Binding

type bindingDest struct {
	name       meta.Name
	isExchange bool
}

func destOfBinding(bd *meta.Binding) bindingDest {
	return bindingDest{meta.Name{VHost: bd.VHost, Name: bd.Dest}, bd.ToExchange}
}

type bindingForm struct{ source, key, arguments string }

func formOfBinding(bd *meta.Binding) bindingForm {
	return bindingForm{bd.Source, bd.Key, importedForm(bd.Arguments)}
}

// hasBinding reports whether bd exists, or a binding whose export is bd. mu must be held, at least for reading.
func (i *importer) hasBinding(bd *meta.Binding) bool {
	if exists := i.b.meta.HasBinding(bd); exists || len(bd.Arguments) == 0 {
		return exists
	}
	dest := destOfBinding(bd)
	if i.oldBindings[dest] == nil {
		i.oldBindings[dest] = map[bindingForm]*meta.Binding{}
		for _, old := range i.b.meta.BindingsTo(dest.name, dest.isExchange) {
			if len(old.Arguments) > 0 {
				i.oldBindings[dest][formOfBinding(old)] = old
			}
		}
	}
	old := i.oldBindings[dest][formOfBinding(bd)]
	return old != nil && i.b.meta.HasBinding(old) // a client may have removed it since
}
