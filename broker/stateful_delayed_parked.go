package broker

import (
	"context"
	"time"

	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
)

// ParkedDelayedMessage is a delayed message that is due, and that no queue has accepted. It has no contents, because
// the permission to read an exchange does not cover every routing key.
type ParkedDelayedMessage struct {
	queue.ParkedInfo
	RoutingKey string
	BodyBytes  int
	Due        time.Time
}

// ParkedDelayedMessages returns up to limit of the exchange's parked messages on this node, oldest first, and their
// total number. It returns a *message.Error 404 if the exchange does not exist or does not delay messages.
func (b *Broker) ParkedDelayedMessages(
	ctx context.Context, vhost, name string, limit int,
) (list []ParkedDelayedMessage, total int, _ error) {
	stores, err := b.delayedOf(vhost, name)
	for _, d := range stores {
		n := d.backing.Stats().Parked.Messages
		total += n
		o := queue.BrowseOptions{State: queue.StateParked}
		for more := n > 0; more && len(list) < min(limit, total); more = o.After != 0 {
			o.Limit = limit - len(list)
			page, err := d.backing.Browse(ctx, o)
			if err != nil {
				return nil, 0, err
			}
			for _, m := range page.Items {
				_, key := message.SplitRoute(m.Route)
				prefix, _, _ := parseDelayPrefix(m.Props) // a corrupt one has the reason unreadable
				due := time.UnixMilli(prefix.due)
				list = append(list, ParkedDelayedMessage{*m.Parked, string(key), m.BodyBytes, due})
			}
			o.After = page.Next
		}
	}
	return list, total, err
}

// PurgeParkedDelayed deletes the exchange's parked messages on this node, and waits until that is stored. Its errors
// are those of ParkedDelayedMessages.
func (b *Broker) PurgeParkedDelayed(vhost, name string) error {
	stores, err := b.delayedOf(vhost, name)
	for _, d := range stores {
		pos := d.backing.Parked().Purge()
		if ls := leaderSchedulerOf(d.backing.Queue); ls == nil {
			stored := make(chan error, 1)
			b.commits.await(pos, func(err error) { stored <- err })
			err = <-stored
		} else if !ls.waitReplicated(d.backing.Queue) {
			err = ErrLeaderChanged
		}
		if err != nil {
			break
		}
	}
	return err
}
