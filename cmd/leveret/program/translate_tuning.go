package program

import (
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/cmd/leveret/config"
	"github.com/leveretmq/leveret/mgmt"
	"github.com/leveretmq/leveret/server"
)

// applyTuning adds the optional behaviour to the options for the server.
func applyTuning(so *server.Options, t config.Tuning) {
	interceptor := func(overwrite string) broker.Interceptor {
		return broker.Interceptor{Enabled: overwrite != "", Overwrite: overwrite == "true"}
	}
	r := &so.Rules
	r.RelaxedRedeclare, r.TxMessages = t.RelaxedRedeclare, t.TxMessages
	r.TxRequeuesOnRefusal = t.TxRequeuesOnRefusal
	r.GlobalNameLength, r.GlobalValueSize = t.GlobalNameLength, t.GlobalValueSize
	r.Interceptors = broker.Interceptors{Timestamp: interceptor(t.StampTime), RoutingNode: interceptor(t.StampNode)}

	p := &so.Protocol
	p.InitialFrameMax, p.ReverseDNS = uint32(t.InitialFrameMax), t.ReverseDNS
	p.ConsumerTimeoutResponse = t.ConsumerTimeoutResponse

	s := &so.Sockets
	s.SendTimeout, s.TOS, s.Priority, s.DontRoute = t.SendTimeout, t.TOS, t.Priority, t.DontRoute

	api, metrics := &so.Web.API, &so.Web.Metrics
	api.ProductName, api.NodeTags = t.ProductName, t.NodeTags
	api.HTTP, api.HTTPS = mgmt.ListenerSettings(t.HTTP), mgmt.ListenerSettings(t.HTTPS)
	metrics.HTTP, metrics.HTTPS = mgmt.ListenerSettings(t.Metrics), mgmt.ListenerSettings(t.SecureMetrics)

	so.ClusterTags, so.StartupDelay, so.Cluster.PauseIfAllDown = t.ClusterTags, t.StartupDelay, t.PauseIfAllDown
}
