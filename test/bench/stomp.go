package main

import "context"

// stompRows compare STOMP with RabbitMQ's.
func stompRows() []row {
	tenth, fifth := []limit{{micros, 0.1, rabbitName}}, []limit{{micros, 0.2, rabbitName}}
	return []row{
		{key: "stomp-transient", title: "STOMP, transient, auto-ack, 1p 1c", with: withPlugins, limits: tenth,
			measure: stompFlow(stompLoad{}, false)},
		{key: "stomp-persistent", title: "STOMP, persistent, receipts, ack each, 1p 1c", with: withPlugins, limits: tenth,
			measure: stompFlow(stompLoad{persistent: true}, false)},
		{key: "stomp-web", title: "STOMP over WebSocket, transient, auto-ack, 1p 1c", with: withPlugins, limits: fifth,
			measure: stompFlow(stompLoad{}, true)},
	}
}

func stompFlow(load stompLoad, web bool) measureFunc {
	return func(ctx context.Context, r *runner, b *broker) ([]metric, error) {
		return load.flow(b.ports, web).measure(ctx, b, r.scaled(b.pickCount(100_000, 2_000_000)))
	}
}

func (l stompLoad) flow(p ports, web bool) messageFlow {
	if web {
		return messageFlow{protocol: l, port: p.webSTOMP, subprotocol: "v12.stomp", subscribers: 1}
	}
	return messageFlow{protocol: l, port: p.stomp, subscribers: 1}
}
