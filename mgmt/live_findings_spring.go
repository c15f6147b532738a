package mgmt

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/lazyregexp"
	"github.com/leveretmq/leveret/internal/quote"
	"github.com/leveretmq/leveret/mgmt/diagnose"
)

// Spring's STOMP relay turns the destination /user/queue/NAME into the queue NAME-userSESSION, one for each WebSocket
// session. The queue is durable by default, and nothing deletes it when the session ends.

// springSession matches the end of such a name: a SockJS session ID or a UUID.
const springSession = `-user([a-z0-9_]{8}|[0-9a-f-]{36})$`

// springUserQueue captures NAME.
var springUserQueue = lazyregexp.New(`^([\w./-]+)` + springSession)

// minSpringUserQueues keeps names that match by chance, such as app-userprofiles, from being reported.
const minSpringUserQueues = 10

// countSpringUserQueue counts a queue if it is named like a Spring user queue, is unused and will never be deleted.
func (d *diagnosis) countSpringUserQueue(v *broker.QueueView, row *feedRow) {
	if row.consumers > 0 || v.Exclusive || v.AutoDelete || !strings.Contains(row.name, "-user") {
		return
	}
	if _, expires := v.Arguments.Get("x-expires"); expires || v.Effective["expires"] != nil {
		return
	}
	if m := springUserQueue().FindStringSubmatch(row.name); m != nil {
		if d.springUserQueues == nil {
			d.springUserQueues = map[resourceName]int{}
		}
		d.springUserQueues[resourceName{row.vhost, m[1]}]++
	}
}

// springFindings returns one finding for each user destination that has left queues behind.
func (d *diagnosis) springFindings() (all []diagnose.Finding) {
	for at, n := range d.springUserQueues {
		if n < minSpringUserQueues {
			continue
		}
		pattern := "^" + regexp.QuoteMeta(at.name) + springSession
		command := fmt.Sprintf(`leveret ctl set_policy --vhost %s --apply-to queues %s %s '{"expires":1800000}'`,
			quote.Shell(at.vhost), quote.Shell("expire-"+at.name), quote.Shell(pattern))
		all = append(all, diagnose.New("spring_user_queues", "queues", n, "destination", at.name, "pattern", pattern,
			"command", command).In(at.vhost))
	}
	return all
}
