// Package schedule publishes the messages of recurring schedules.
//
// A schedule is a runtime parameter, which every node knows. Its progress is a row in the virtual host's table of kind
// schedules, and the node that leads this table runs it. A run has three steps:
//
//  1. Table.Confirm proves that the node still leads, so a minority begins no run.
//  2. The message is published like a client's, as the schedule's owner, and confirmed.
//  3. Table.Write stores the new cursor.
//
// A crash before step 3 repeats step 2, and so does a nack from one of several queues. The message has a
// queue.Sequence, so the queues that have stored it normally drop the repetition.
//
// All times are Unix milliseconds on the broker's clock, except in timing.go. The lock order is the broker's mutex,
// Manager.mu and leader.mu, so the broker is never called with either of the last two held.
package schedule
