package ctl

import (
	"fmt"
	"net/http"

	"github.com/leveretmq/leveret/internal/units"
	"github.com/leveretmq/leveret/mgmt/api"
)

func faultCommands() []command {
	return []command{
		{
			use:   "list_faults",
			short: "List the fault rules of a virtual host with their hits; requires testing mode",
			long: "Set a rule with `set_parameter fault NAME JSON`. The column matches counts the events that a rule " +
				"has matched, and hits counts those that got its fault.",
			example: "list_faults -p test",
			do:      listFaults,
		},
		{
			use:   "advance_clock DURATION",
			short: "Move the clock of a standalone node forward; requires testing mode",
			long: "DURATION is a number of milliseconds, or a number with the unit ms, s, m or h. The command returns " +
				"when all timers that became due have fired. Before each timer, it waits up to a second for " +
				"consumers to acknowledge their deliveries. It affects all virtual hosts: messages and queues " +
				"whose TTL passes are deleted or dead-lettered.",
			example: "advance_clock 24h",
			do:      advanceClock,
		},
	}
}

func listFaults(r *run) error {
	r.banner("Listing fault rules for vhost %q ...", r.vhost)
	var faults api.Faults
	if err := r.get(api.Path("leveret", "faults", r.vhost), &faults); err != nil {
		return r.settingError(err)
	}
	r.printRows([]column{{name: "name", field: "name"}, {name: "matches", field: "matches"},
		{name: "hits", field: "hits"}, {name: "value", field: "value", shape: shapeJSON},
		{name: "error", field: "error"}}, rowsOf(faults.Rules))
	return nil
}

func advanceClock(r *run) error {
	text := r.args[0]
	if units.IsNumber(text) {
		text += "ms"
	}
	d, err := units.ParseDuration(text)
	if err != nil {
		return failed(exitUsage, fmt.Sprintf("invalid duration %q: the value %v", r.args[0], err))
	}
	r.banner("Advancing the clock of node %s by %v ...", r.nodeName(), d)
	var clock api.Clock
	raw, err := r.fetch(http.MethodPost, "leveret/clock/advance", api.ClockAdvance{Millis: d.Milliseconds()}, &clock)
	if err != nil {
		return validationError(err)
	}
	r.printValue(tableOf(raw), "The node's time is now "+formatMillis(&clock.Now))
	return nil
}
