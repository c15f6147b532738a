package metrics

import "github.com/leveretmq/leveret/broker"

// queueMoving is a Leveret extension. Summed over all queues, it counts the moves in progress.
var queueMoving = queueMetric{"queue_moving", gauge, "1 while a queue is moving to another node",
	func(q *broker.QueueView) float64 {
		if q.Moving() {
			return 1
		}
		return 0
	}}
