package ctl

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leveretmq/leveret/mgmt/api"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// unit is the unit in which sizes are printed: bytes, mb or gb.
type unit string

func unitFlag(f *pflag.FlagSet) *unit {
	return (*unit)(f.String("unit", "gb", "unit for sizes: bytes, mb or gb"))
}

// check returns the error for an unknown unit.
func (u unit) check(r *run) error {
	if u == "gb" || u == "mb" || u == "bytes" {
		return nil
	}
	return r.command.argumentError(r.tool, r.args,
		fmt.Sprintf(`"unit '%s' is not supported. Please use one of: bytes, mb, gb"`, u))
}

// format converts a number of bytes to the unit, with four decimal places for mb and gb.
func (u unit) format(amount int64) string {
	size := map[unit]float64{"mb": 1e6, "gb": 1e9}[u]
	if size == 0 {
		return strconv.FormatInt(amount, 10) + " bytes"
	}
	return strconv.FormatFloat(float64(amount)/size, 'f', 4, 64) + " " + string(u)
}

// memoryBreakdown prints each memory category with its share of the total.
func memoryBreakdown(f *pflag.FlagSet) action {
	size := unitFlag(f)
	return func(r *run) error {
		if err := size.check(r); err != nil {
			return err
		}
		r.banner("Reporting memory breakdown on node %s...", r.nodeName())
		var o struct{ Memory Table }
		if err := r.get(api.Path("nodes", r.nodeName(), "memory"), &o); err != nil {
			return err
		}
		var parts Table // excludes the totals
		sum := int64(0)
		for _, p := range o.Memory {
			// these overlap the other categories
			if n, ok := p.Value.(json.Number); ok && p.Name != "heap" && p.Name != "stacks" {
				amount, _ := n.Int64()
				parts = append(parts, Pair{p.Name, amount})
				sum += amount
			}
		}
		slices.SortStableFunc(parts, func(a, b Pair) int { return cmp.Compare(b.Value.(int64), a.Value.(int64)) })
		shown, lines := Table{}, []string{}
		for _, p := range parts {
			amount, _ := p.Value.(int64)
			share := strconv.FormatFloat(100*float64(amount)/float64(max(sum, 1)), 'f', 2, 64)
			shown = append(shown, Pair{p.Name, Table{{"bytes", amount}, {"percentage", json.Number(share)}}})
			lines = append(lines, fmt.Sprintf("%s: %s (%s%%)", p.Name, size.format(amount), share))
		}
		r.printValue(shown, strings.Join(lines, "\n"))
		return nil
	}
}

// largestMemoryUser returns what uses most of the node's memory and how to reduce it, or nil if the node does not say.
func (d *diagnosis) largestMemoryUser() diagnose.Evidence {
	var o struct {
		Memory struct{ Largest *api.MemoryUser }
	}
	_ = d.get(api.Path("nodes", d.nodeName(), "memory"), &o) // the alarm is reported in any case
	if u := o.Memory.Largest; u != nil {
		return diagnose.Evidence{"name": u.Name, "bytes": u.Bytes, "description": u.Description, "fix": u.Fix}
	}
	return nil
}
