package cluster

import (
	"fmt"
	"regexp"

	amqp "github.com/rabbitmq/amqp091-go"
)

// linkKind is the kind of link that takes the messages of a workload to its queue.
type linkKind int

const (
	noLink            linkKind = iota
	localShovel                // from the queue source
	remoteShovel               // from the queue source, through AMQP connections at both ends
	federatedQueue             // from the queue source
	federatedExchange          // from the exchange upstream, to an exchange with the name of the queue
)

// linkWorkloads returns the workloads that pass through a shovel or a federation link.
// The other broker is the cluster itself, so each fault affects both ends. Each link has the name of its queue.
func linkWorkloads() (all []workload) {
	for _, w := range []workload{
		{queue: "load.shovel.local", link: localShovel, source: "load.from.local"},
		{queue: "load.shovel.remote", link: remoteShovel, source: "load.from.remote"},
		{queue: "load.federated.q", link: federatedQueue, source: "load.from.q"},
		{queue: "load.federated.x", link: federatedExchange, upstream: "load.from.x"},
	} {
		w.arguments, w.sourceArguments, w.replicas = quorumArguments(3), quorumArguments(3), 3
		all = append(all, w)
	}
	return all
}

// declareFederatedExchange declares the downstream exchange of a workload, and binds its queue.
func (w *workload) declareFederatedExchange(ch *amqp.Channel) error {
	if err := ch.ExchangeDeclare(w.queue, amqp.ExchangeFanout, true, false, false, false, nil); err != nil {
		return err
	}
	return ch.QueueBind(w.queue, "", w.queue, false, nil)
}

// startLink defines the link of a workload, and waits until it takes the messages that are published from now on.
func (f *faultRun) startLink(w *workload) {
	n := f.nodes[0]
	set := func(component string, value object) {
		f.retryCommand(n, "ctl", "set_parameter", component, w.queue, jsonText(value))
	}
	federate := func(applyTo string) {
		f.retryCommand(n, "ctl", "set_policy", "--apply-to", applyTo, w.queue, "^"+regexp.QuoteMeta(w.queue)+"$",
			jsonText(object{"federation-upstream": w.queue}))
	}
	switch w.link {
	case localShovel:
		set("shovel", object{"src-uri": "amqp://", "src-queue": w.source, "dest-uri": "amqp://", "dest-queue": w.queue})
	case remoteShovel:
		set("shovel", object{"src-uri": f.urls, "src-queue": w.source, "dest-uri": f.urls, "dest-queue": w.queue})
	case federatedQueue:
		set("federation-upstream", object{"uri": f.urls, "queue": w.source})
		federate("queues")
	case federatedExchange:
		set("federation-upstream", object{"uri": f.urls, "exchange": w.upstream, "queue-type": "quorum"})
		federate("exchanges")
	}
	f.await("link "+w.queue+" runs", func() error {
		_, err := n.linkOwners("running", w.queue)
		return err
	})
	if w.link == federatedExchange {
		var cluster struct{ Name string }
		f.await("the cluster has a name", func() error { return f.query(n, "cluster-name", &cluster) })
		w.internalQueue = fmt.Sprintf("federation: %s -> %s:%s", w.upstream, cluster.Name, w.queue)
	}
}

// awaitLinks waits until each link runs on exactly one node, and its source queue has all its replicas.
func (f *faultRun) awaitLinks() {
	for _, l := range f.loads {
		if l.link == noLink {
			continue
		}
		source := l.queues()[0]
		f.await("the replicas of "+source+" agree", func() error { return f.checkReplicas(source, l.replicas) })
		f.await("link "+l.queue+" runs on one node", func() error {
			_, err := f.nodes[f.steps%len(f.nodes)].linkOwners("running", l.queue)
			return err
		})
	}
}
