package mgmt

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/nodecall"
)

// streamReportsPath is the path below PeerPath at which a node accepts a list of broker.StreamReport.
const streamReportsPath = "stream-reports"

const (
	streamReportInterval = time.Second
	maxStreamReportBytes = 64 << 20
)

// reportStreams tells the leaders of streams about this node's stream protocol consumers, until ctx
// is cancelled.
func (s *Server) reportStreams(ctx context.Context) {
	ticker := time.NewTicker(streamReportInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		var all sync.WaitGroup
		for leader, reports := range s.opt.Broker.Views.TakeStreamReports() {
			all.Go(func() {
				if err := s.sendStreamReports(ctx, leader, reports); err != nil {
					s.opt.Logger.Debug("cannot report stream consumers to the leader; its statistics omit them",
						"node", leader, "err", err)
				}
			})
		}
		all.Wait()
	}
}

// sendStreamReports sends reports to a node. The timeout keeps an unresponsive node from delaying
// the next reports to other nodes until those have expired.
func (s *Server) sendStreamReports(ctx context.Context, node string, reports []broker.StreamReport) error {
	ctx, cancel := context.WithTimeout(ctx, broker.StreamUsageTimeout/4)
	defer cancel()
	path := PeerPath + streamReportsPath + "?" + url.Values{"node": {s.nodeName()}}.Encode()
	_, err := nodecall.Call[json.RawMessage](ctx, s.opt.Peers, http.MethodPost, node, path, reports)
	return err
}

// serveStreamReports accepts the reports of another node.
func (s *Server) serveStreamReports(w http.ResponseWriter, r *http.Request) {
	var reports []broker.StreamReport
	if err := json.NewDecoder(io.LimitReader(r.Body, maxStreamReportBytes)).Decode(&reports); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	node := r.URL.Query().Get("node")
	for i := range reports {
		s.opt.Broker.Views.AcceptStreamReport(node, reports[i])
	}
	w.WriteHeader(http.StatusNoContent)
}
