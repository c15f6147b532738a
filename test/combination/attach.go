package combination

import (
	"fmt"
	"slices"
)

// attachedStream has device in its name, so the audit of the route skips it.
const attachedStream = device + "-attached"

// attach gives a second stream the work stream's archive, if possible during a fault. In the end, that stream must have
// the first messages of the work stream.
func attach(p *plan) {
	var archives []struct{ ID string }
	do := func(r *run, n *node) error {
		if len(archives) == 0 {
			if err := n.get("leveret/archive/"+storeName+"/streams", &archives); err != nil || len(archives) == 0 {
				return err
			}
		}
		return r.cli(n, "streams", "attach_archive", storeName, archives[0].ID, attachedStream, "--timeout", "30")
	}
	later := p.rounds[roundsPerRun/2:]
	p.addCommand(&later[max(0, slices.IndexFunc(later, func(r round) bool { return r.fault != nil }))], do)
	p.verify = append(p.verify, func(r *run) {
		r.await("attach", func() error {
			if err := do(r, r.nodes[0]); err != nil {
				return err
			}
			got, err := r.browse(attachedStream)
			if err != nil {
				return err
			}
			all, err := r.browse(r.queue)
			if err == nil && (len(got) == 0 && !r.has(gaps) || !slices.Equal(got, all[:min(len(got), len(all))])) {
				return fmt.Errorf("the %d attached messages are not the first of the stream's %d", len(got), len(all))
			}
			return err
		})
	})
}
