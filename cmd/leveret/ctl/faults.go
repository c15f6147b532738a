package ctl

import (
	"fmt"
	"net/http"
	"strconv"
	"time"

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
				"when all timers that became due have fired. It affects all virtual hosts: messages and queues " +
				"whose TTL passes are deleted or dead-lettered.",
			example: "advance_clock 24h",
			do:      advanceClock,
		},
	}
}

func listFaults(r *run) error {
	r.banner("Listing fault rules for vhost %q ...", r.vhost)
	faults, err := r.object(http.MethodGet, api.Path("leveret", "faults", r.vhost), nil)
	if err != nil {
		return r.settingError(err)
	}
	r.printRows([]column{{name: "name", field: "name"}, {name: "matches", field: "matches"},
		{name: "hits", field: "hits"}, {name: "value", field: "value", shape: shapeJSON},
		{name: "error", field: "error"}}, tables(faults.get("rules")))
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
	clock, err := r.object(http.MethodPost, "leveret/clock/advance", Table{{"ms", d.Milliseconds()}})
	if err != nil {
		return validationError(err)
	}
	now, _ := strconv.ParseInt(fmt.Sprint(clock.get("now")), 10, 64)
	r.printValue(clock, "The node's time is now "+time.UnixMilli(now).UTC().Format(time.RFC3339))
	return nil
}
