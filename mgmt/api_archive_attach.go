package mgmt

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/message"
	streams "github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/mgmt/api"
)

// A request to attach waits for the first election of its stream.
const (
	attachLeaderWait     = 5 * time.Second
	attachLeaderInterval = 50 * time.Millisecond
)

// archiveUser is a stream that uses an archive. Nodes exchange it as JSON.
type archiveUser struct {
	ID string `json:"id"`
	api.StreamName
}

// listArchives lists the archives in a store. A peer only reports which of them its streams use.
func (c *request) listArchives() ([]api.Archive, error) {
	node, local := c.broker().Archives.Node(), []archiveUser{}
	for id, names := range node.Users() {
		for _, name := range names {
			local = append(local, archiveUser{id, api.StreamName{VHost: name.VHost, Stream: name.Stream}})
		}
	}
	if c.peer != nil {
		return nil, c.respondPart(local)
	}
	users, complete := c.archiveUsers(local)
	all, err := node.List(c.r.Context(), c.vars["store"], export.Sample)
	if err != nil {
		return nil, fromStoreError(err)
	}
	rows := make([]api.Archive, len(all))
	for i, s := range all {
		rows[i] = archiveOf(s)
		// null instead of an empty list, on which an operator might delete the objects
		rows[i].UsedBy = known(users[s.ID], complete || len(users[s.ID]) > 0)
	}
	return rows, nil
}

// archiveUsers adds the reports of the peers to all, and groups them by archive ID.
func (c *request) archiveUsers(all []archiveUser) (users map[string][]api.StreamName, complete bool) {
	missing := len(c.srv.peerNames()) + len(c.broker().Views.Leaderless(allVHosts))
	for _, remote := range peerResults[[]archiveUser](c) {
		all, missing = append(all, remote...), missing-1
	}
	slices.SortFunc(all, func(x, y archiveUser) int {
		return cmp.Or(cmp.Compare(x.VHost, y.VHost), cmp.Compare(x.Stream, y.Stream))
	})
	users = map[string][]api.StreamName{}
	for _, u := range all {
		users[u.ID] = append(users[u.ID], u.StreamName)
	}
	return users, missing == 0 || c.srv.isStandalone()
}

func archiveOf(s *archive.Summary) api.Archive {
	m := cmp.Or(s.Manifest, &archive.Manifest{})
	arguments, _ := parseJSON(m.Arguments) // null without a manifest
	a := api.Archive{ID: s.ID, Cluster: nonZero(m.Cluster), VHost: nonZero(m.VHost), Stream: nonZero(m.Stream),
		Arguments: appendJSON(nil, arguments), SuperStream: nonZero(m.SuperStream), Partition: m.Partition,
		Objects: s.Objects, Bytes: s.Bytes, FirstOffset: s.First, EndOffset: nonZero(s.End), Error: errorText(s.Err),
		FirstTime: nonZero(s.FirstTime), LastTime: nonZero(s.LastTime), Attached: mapped(m.Attached, attachedRangeOf)}
	if s.Sample != nil {
		a.Sample = &api.ArchiveSample{Exchange: s.Sample.Exchange, RoutingKey: s.Sample.RoutingKey,
			Body: strings.ToValidUTF8(string(s.Sample.Body), "\uFFFD")}
	}
	return a
}

func attachedRangeOf(r *archive.Range) api.AttachedRange {
	return api.AttachedRange{Store: r.Store, ID: r.ID, OffsetRange: api.OffsetRange{FirstOffset: r.First,
		EndOffset: r.End}}
}

func fromStoreError(err error) error {
	if cause := archive.CauseOf(err); cause == archive.NotConfigured || cause == archive.NotFound {
		return notFoundBecause(err.Error())
	}
	return unavailable("cannot list the store: " + err.Error())
}

// attachArchive starts the job. It declares a missing stream only once the request has passed all checks.
func (c *request) attachArchive(in *api.AttachRequest) (*api.AttachJob, error) {
	r := archive.AttachRequest{Location: archive.Location{Store: in.Store, ID: in.ID}, From: in.FromOffset,
		To: valueOr(in.ToOffset, archive.MaxOffset), UntilEpoch: valueOr(in.UntilEpoch, archive.MaxOffset),
		DryRun: in.DryRun}
	node, name, err := c.broker().Archives.Node(), c.vars["queue"], c.checkVHost()
	switch {
	case err != nil:
		return nil, err
	case !archive.IsID(r.ID):
		return nil, badField("id", "must be the 32 hexadecimal digits that list_archives shows")
	case r.From > r.To:
		return nil, badField("to_offset", "must not be below from_offset")
	case len(name) > maxNameBytes:
		return nil, badRequest("the name of a stream may have at most 255 bytes")
	}
	if err := node.CheckExists(c.r.Context(), r.Location); err != nil {
		return nil, fromStoreError(err)
	}
	_, isTopic := c.broker().Views.SuperStream(c.vhost(), name)
	switch _, exists := c.broker().Views.QueueRef(c.vhost(), name); {
	case exists:
	case isTopic: // its consumers would never see a new stream of that name
		return nil, badRequest(fmt.Sprintf("%q is a topic or super stream; attach the archive to one of its partitions, "+
			"such as %q", name, name+"-0"))
	case r.DryRun:
		return startedAttaching(node.Attach(0, streams.Name{VHost: c.vhost(), Stream: name}, r))
	default:
		err = c.changeTopology(func(s *broker.Session, reply func(error)) {
			s.DeclareQueue(&broker.QueueDeclare{Queue: name, Durable: true,
				Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}},
				func(_ broker.QueueInfo, err error) { reply(err) })
		})
	}
	if err != nil {
		return nil, err
	}
	return c.attachOnLeader(r)
}

func (c *request) attachOnLeader(r archive.AttachRequest) (*api.AttachJob, error) {
	s, err := c.openSession()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	st, err := s.Stream(c.vars["queue"], broker.Write)
	if err != nil {
		return nil, fromAMQPError(err)
	}
	for began := time.Now(); ; time.Sleep(attachLeaderInterval) {
		if leader, _ := st.Members(); leader != "" && leader != c.srv.nodeName() && c.peer == nil {
			return nil, responded(c.forward(leader))
		}
		status, err := st.AttachArchive(c.r.Context(), r)
		if !errors.Is(err, streams.ErrUnavailable) || time.Since(began) > attachLeaderWait ||
			c.r.Context().Err() != nil {
			return startedAttaching(status, err)
		}
	}
}

func startedAttaching(status archive.AttachStatus, err error) (*api.AttachJob, error) {
	switch {
	case errors.Is(err, streams.ErrNotEmpty), errors.Is(err, archive.ErrAttaching):
		return nil, &apiError{http.StatusConflict, "conflict", err.Error()}
	case errors.Is(err, streams.ErrUnavailable):
		return nil, unavailable("no_leader")
	case err != nil:
		return nil, unavailable(err.Error())
	}
	return attachJobOf(status), nil
}

// attachJob responds with the job's status. A DELETE first cancels the job.
func (c *request) attachJob() (*api.AttachJob, error) {
	q, err := c.findStreamQueue() // a dry run needs no stream
	status := c.broker().Archives.Node().Attachment(c.r.Context(), q.ID,
		streams.Name{VHost: c.vhost(), Stream: c.vars["queue"]}, c.r.Method == http.MethodDelete)
	if err != nil && status.State == archive.AttachNone {
		return nil, err
	}
	return attachJobOf(status), nil
}

func attachJobOf(s archive.AttachStatus) *api.AttachJob {
	return &api.AttachJob{State: string(s.State), Store: nonZero(s.Store), ID: nonZero(s.ID), DryRun: s.DryRun,
		Objects: s.Objects, ObjectsVerified: s.Verified, BytesVerified: s.Bytes, FirstOffset: known(s.First, s.End > 0),
		EndOffset: nonZero(s.End), Error: nonZero(s.Error)}
}
