package mgmt

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/archive/export"
	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/message"
	streams "github.com/leveretmq/leveret/stream"
)

// A request to attach waits for the first election of its stream.
const (
	attachLeaderWait     = 5 * time.Second
	attachLeaderInterval = 50 * time.Millisecond
)

// listArchives lists the archives in a store. A peer only reports which of them its streams use.
func (c *request) listArchives() error {
	node, local := c.broker().Archives.Node(), list{}
	for id, names := range node.Users() {
		for _, name := range names {
			local = append(local, object{{"id", id}, {"vhost", name.VHost}, {"stream", name.Stream}})
		}
	}
	if c.peer != nil {
		return c.respond(local)
	}
	users, complete := c.archiveUsers(local)
	all, err := node.List(c.r.Context(), c.vars["store"], export.Sample)
	if err != nil {
		return fromStoreError(err)
	}
	rows := list{}
	for _, s := range all {
		var usedBy any // null instead of an empty list, on which an operator might delete the objects
		if complete || len(users[s.ID]) > 0 {
			usedBy = append(list{}, users[s.ID]...)
		}
		rows = append(rows, append(summaryObject(s), field{"used_by", usedBy}))
	}
	return c.respond(rows)
}

// archiveUsers adds the reports of the peers to all, and groups them by archive ID.
func (c *request) archiveUsers(all list) (users map[string]list, complete bool) {
	missing := len(c.srv.peerNames()) + len(c.broker().Views.Leaderless(func(string) bool { return true }))
	for _, peer := range c.peerResponses {
		if remote, ok := peer.body.(list); ok {
			all, missing = append(all, remote...), missing-1
		}
	}
	slices.SortFunc(all, func(x, y any) int { return bytes.Compare(appendJSON(nil, x), appendJSON(nil, y)) })
	users = map[string]list{}
	for _, u := range all {
		id := stringMember(u, "id")
		users[id] = append(users[id], object{{"vhost", member(u, "vhost")}, {"stream", member(u, "stream")}})
	}
	return users, missing == 0 || c.srv.isStandalone()
}

func summaryObject(s *archive.Summary) object {
	var partition, sample, failure any
	m, attached := cmp.Or(s.Manifest, &archive.Manifest{}), list{}
	arguments, _ := parseJSON(m.Arguments) // null without a manifest
	if m.Partition != nil {
		partition = *m.Partition
	}
	for _, r := range m.Attached {
		attached = append(attached, rangeObject(r))
	}
	if s.Sample != nil {
		sample = object{{"exchange", s.Sample.Exchange}, {"routing_key", s.Sample.RoutingKey},
			{"body", strings.ToValidUTF8(string(s.Sample.Body), "\uFFFD")}}
	}
	if s.Err != nil {
		failure = s.Err.Error()
	}
	return object{{"id", s.ID}, {"cluster", orNull(m.Cluster)}, {"vhost", orNull(m.VHost)}, {"stream", orNull(m.Stream)},
		{"arguments", arguments}, {"super_stream", orNull(m.SuperStream)}, {"partition", partition},
		{"objects", s.Objects}, {"bytes", s.Bytes}, {"first_offset", s.First}, {"end_offset", orNull(s.End)},
		{"first_time", orNull(s.FirstTime)}, {"last_time", orNull(s.LastTime)}, {"attached", attached},
		{"sample", sample}, {"error", failure}}
}

func rangeObject(r archive.Range) object {
	return object{{"store", r.Store}, {"id", r.ID}, {"first_offset", r.First}, {"end_offset", r.End}}
}

func fromStoreError(err error) error {
	if cause := archive.CauseOf(err); cause == archive.NotConfigured || cause == archive.NotFound {
		return notFoundBecause(err.Error())
	}
	return unavailable("cannot list the store: " + err.Error())
}

func parseAttachRequest(b jsonBody) (r archive.AttachRequest, err error) {
	r.To, r.UntilEpoch = archive.MaxOffset, archive.MaxOffset
	if err := cmp.Or(b.getStrings(map[string]*string{"store": &r.Store, "id": &r.ID}),
		b.getBools(map[string]*bool{"dry_run": &r.DryRun})); err != nil {
		return r, err
	}
	for name, to := range map[string]*uint64{"from_offset": &r.From, "to_offset": &r.To, "until_epoch": &r.UntilEpoch} {
		if _, given := b[name]; given {
			n, err := b.getInt(name)
			if *to = uint64(n); err != nil || *to > archive.MaxOffset {
				return r, badField(name, fmt.Sprint("must be an integer from 0 to ", uint64(archive.MaxOffset)))
			}
		}
	}
	switch {
	case !archive.IsID(r.ID):
		err = badField("id", "must be the 32 hexadecimal digits that list_archives shows")
	case r.From > r.To:
		err = badField("to_offset", "must not be below from_offset")
	}
	return r, err
}

// attachArchive starts the job. It declares a missing stream only once the request has passed all checks.
func (c *request) attachArchive() error {
	b, err := c.readObjectInVHost()
	if err = cmp.Or(err, b.require([]string{"store", "id"})); err != nil {
		return err
	}
	r, err := parseAttachRequest(b)
	if err != nil {
		return err
	}
	node, name := c.broker().Archives.Node(), c.vars["queue"]
	if len(name) > maxNameBytes {
		return badRequest("the name of a stream may have at most 255 bytes")
	}
	if err := node.CheckExists(c.r.Context(), r.Location); err != nil {
		return fromStoreError(err)
	}
	_, isTopic := c.broker().Views.SuperStream(c.vhost(), name)
	switch _, exists := c.broker().Views.QueueRef(c.vhost(), name); {
	case exists:
	case isTopic: // its consumers would never see a new stream of that name
		return badRequest(fmt.Sprintf("%q is a topic or super stream; attach the archive to one of its partitions, "+
			"such as %q", name, name+"-0"))
	case r.DryRun:
		return c.respondAttaching(node.Attach(0, streams.Name{VHost: c.vhost(), Stream: name}, r))
	default:
		err = c.changeTopology(func(s *broker.Session, reply func(error)) {
			s.DeclareQueue(&broker.QueueDeclare{Queue: name, Durable: true,
				Arguments: message.Table{{Name: "x-queue-type", Value: "stream"}}},
				func(_ broker.QueueInfo, err error) { reply(err) })
		})
	}
	if err != nil {
		return err
	}
	return c.attachOnLeader(r, b.json())
}

func (c *request) attachOnLeader(r archive.AttachRequest, body []byte) error {
	s, err := c.openSession()
	if err != nil {
		return err
	}
	defer s.Close()
	st, err := s.Stream(c.vars["queue"], broker.Write)
	if err != nil {
		return fromAMQPError(err)
	}
	for began := time.Now(); ; time.Sleep(attachLeaderInterval) {
		if leader, _ := st.Members(); leader != "" && leader != c.srv.nodeName() && c.peer == nil {
			c.r.Body, c.r.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
			return c.forward(leader)
		}
		status, err := st.AttachArchive(c.r.Context(), r)
		if !errors.Is(err, streams.ErrUnavailable) || time.Since(began) > attachLeaderWait ||
			c.r.Context().Err() != nil {
			return c.respondAttaching(status, err)
		}
	}
}

func (c *request) respondAttaching(status archive.AttachStatus, err error) error {
	switch {
	case errors.Is(err, streams.ErrNotEmpty), errors.Is(err, archive.ErrAttaching):
		return &apiError{http.StatusConflict, "conflict", err.Error()}
	case errors.Is(err, streams.ErrUnavailable):
		return unavailable("no_leader")
	case err != nil:
		return unavailable(err.Error())
	}
	c.writeJSON(http.StatusAccepted, appendJSON(nil, attachObject(status)))
	return nil
}

// attachJob responds with the job's status. A DELETE first cancels the job.
func (c *request) attachJob() error {
	q, err := c.findStreamQueue() // a dry run needs no stream
	status := c.broker().Archives.Node().Attachment(c.r.Context(), q.ID,
		streams.Name{VHost: c.vhost(), Stream: c.vars["queue"]}, c.r.Method == http.MethodDelete)
	if err != nil && status.State == archive.AttachNone {
		return err
	}
	return c.respond(attachObject(status))
}

func attachObject(s archive.AttachStatus) object {
	var first any
	if s.End > 0 {
		first = s.First
	}
	return object{{"state", string(s.State)}, {"store", orNull(s.Store)}, {"id", orNull(s.ID)}, {"dry_run", s.DryRun},
		{"objects", s.Objects}, {"objects_verified", s.Verified}, {"bytes_verified", s.Bytes},
		{"first_offset", first}, {"end_offset", orNull(s.End)}, {"error", orNull(s.Error)}}
}

// withAttachSpecs adds the endpoints of this file to specs.
func withAttachSpecs(specs map[string]operationSpec) map[string]operationSpec {
	const path = " queues/{vhost}/{queue}/attach"
	job := objectSchema("state:string store:string? id:string? dry_run:boolean objects:integer objects_verified:integer " +
		"bytes_verified:integer first_offset:integer? end_offset:integer? error:string?")
	body := objectSchema("store:string id:string from_offset:integer to_offset:integer until_epoch:integer dry_run:boolean")
	setMember(body, "required", list{"store", "id"})
	specs["POST"+path] = operationSpec{request: body, status: "202", response: job}
	specs["GET"+path] = operationSpec{response: job}
	specs["DELETE"+path] = operationSpec{status: "200", response: job}
	specs["GET archive/{store}/streams"] = operationSpec{response: arraySchema(objectSchema(
		"id:string cluster:string? vhost:string? stream:string? arguments:object? super_stream:string? " +
			"partition:integer? objects:integer bytes:integer first_offset:integer end_offset:integer? " +
			"first_time:integer? last_time:integer? attached:array sample:object? error:string? used_by:array?"))}
	return specs
}
