package broker

import "github.com/leveretmq/leveret/message"

// historyStreamArgument returns the value of x-history-stream, or "" if queue.ParseArguments will not
// find a valid one either.
func historyStreamArgument(args message.Table) string {
	if kind, _ := stringField(args, "x-queue-type"); kind == "stream" {
		return ""
	}
	name, _ := stringField(args, "x-history-stream")
	return name
}

// checkHistoryAccess checks the permissions for x-history-stream. As for a dead-letter exchange, the
// user must be allowed to read the messages that the broker will write to the target.
func (s *Session) checkHistoryAccess(name string, args message.Table) error {
	target := historyStreamArgument(args)
	if target == "" {
		return nil
	}
	if err := s.checkAccess(Write, "queue", target); err != nil {
		return err
	}
	return s.checkAccess(Read, "queue", name)
}

// checkHistoryStream refuses a new queue whose x-history-stream does not name a stream. mu must be held.
func (s *Session) checkHistoryStream(name string, args message.Table) error {
	target := historyStreamArgument(args)
	if target == "" {
		return nil
	}
	problem := "does not exist; declare it first with x-queue-type 'stream'"
	if q := s.vhost.queues[target]; q != nil && q.IsStream() {
		return nil
	} else if q != nil {
		problem = "is not a stream; name a queue with x-queue-type 'stream'"
	}
	return message.Errorf(message.PreconditionFailed,
		"invalid arg 'x-history-stream' for queue '%s' in vhost '%s': '%s' %s", name, s.vhost.name, target, problem)
}
