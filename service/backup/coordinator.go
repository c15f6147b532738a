package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leveretmq/leveret/archive"
	"github.com/leveretmq/leveret/internal/clocks"
	"github.com/leveretmq/leveret/internal/iolock"
	"github.com/leveretmq/leveret/persistence"
)

const (
	maxCuts     = 3
	cutInterval = time.Second // lets the confirms catch up between two holds
	dialTimeout = 10 * time.Second

	copyBufferBytes = 256 << 10
)

// Progress is told how many of about total bytes are copied. Its calls do not overlap. An error ends the operation.
type Progress func(bytes, total int64) error

// BackUpCluster writes a backup of all members to the request's store, or else to file. It first calls progress when
// the cut is valid, before it writes anything. The error can be a RequestError or persistence.ErrBackupInProgress.
// After a *CorruptError the backup is complete, but does not count.
func (s *Service) BackUpCluster(ctx context.Context, r Request, file io.Writer, progress Progress) (*Manifest, error) {
	store, _, err := s.resolve(r)
	if err != nil {
		return nil, err
	}
	ctx, leave, ok := s.enter(ctx)
	if !ok {
		return nil, memberError(s.opt.Node, errStopping)
	}
	defer leave()
	id := time.Now().UTC().Format("20060102T150405Z-") + strings.ToLower(rand.Text()[:8])
	c := &coordinator{Service: s, store: store, progress: progress, file: tar.NewWriter(file),
		manifest: Manifest{Format: formatVersion, ID: id, Cluster: s.opt.Broker.Nodes.ClusterName(),
			Encrypted: len(r.Recipients) > 0}}
	c.buffer = make([]byte, copyBufferBytes)
	c.ctx, c.fail = context.WithCancelCause(ctx)
	defer c.tasks.Wait()
	defer c.fail(nil)
	if err := c.run(r); err != nil {
		s.opt.Logger.Warn("cluster backup failed", "id", id, "err", err)
		return nil, err
	}
	s.opt.Logger.Info("cluster backup completed", "id", id, "store", r.Store, "bytes", c.manifest.Size())
	return &c.manifest, nil
}

// coordinator is one call of BackUpCluster.
type coordinator struct {
	*Service
	ctx      context.Context // ends at the first error, which closes all connections
	fail     context.CancelCauseFunc
	tasks    sync.WaitGroup // the pings and the local member
	peers    []*peer        // including this node, by name
	manifest Manifest
	store    archive.ObjectStore // nil for a file

	output        iolock.Mutex // guards the fields below during stepCopy
	file          *tar.Writer
	buffer        []byte
	progress      Progress
	copied, total int64
}

// peer is the coordinator's view of a member.
type peer struct {
	Member
	conn *conn
	last reply
	took time.Duration // for the steps of the current cut
}

func memberError(name string, err error) error {
	return fmt.Errorf("cannot back up node %s: %w", name, err)
}

func (c *coordinator) run(r Request) error {
	for _, name := range c.memberNames() { // in order, so that one of two concurrent backups gets all members
		p, err := c.connect(name)
		if err != nil {
			return memberError(name, err)
		}
		c.peers = append(c.peers, p)
		if err := c.ask(p, command{Step: stepPrepare, ID: c.manifest.ID, Request: r}); err != nil {
			return err
		}
	}
	if err := c.cut(); err != nil {
		return err
	}
	for _, p := range c.peers {
		c.total += p.last.Size
		c.manifest.Members = append(c.manifest.Members, p.Member)
	}
	if err := c.progress(0, c.total); err != nil {
		return err
	}
	if err := c.askAll(command{Step: stepCopy, KeepCorrupt: true}); err != nil {
		return err
	}
	var findings []string
	for _, p := range c.peers {
		for _, text := range p.last.Corrupt {
			p.Corrupt, findings = true, append(findings, "on node "+p.Name+", "+text)
		}
	}
	if err := c.complete(); err != nil {
		return err
	}
	var finishing sync.WaitGroup
	for _, p := range c.peers {
		finishing.Go(func() { // only that member's metric depends on it
			_ = c.ask(p, command{Step: stepFinish, Corrupt: findings != nil})
		})
	}
	if finishing.Wait(); findings != nil {
		return &CorruptError{findings}
	}
	return nil
}

func (s *Service) memberNames() (names []string) {
	if s.opt.Cluster == nil {
		return []string{s.opt.Node}
	}
	for _, n := range s.opt.Broker.Nodes.List() {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	return names
}

func (c *coordinator) connect(name string) (*peer, error) {
	raw, err := c.dial(name)
	if err != nil {
		return nil, err
	}
	p := &peer{Member: Member{Name: name}, conn: newConn(raw)}
	c.tasks.Go(func() {
		<-c.ctx.Done()
		p.conn.close()
	})
	c.tasks.Go(func() {
		for clocks.Sleep(pingInterval, c.ctx.Done()) && p.conn.send(command{Step: stepPing}, nil) == nil {
		}
	})
	return p, nil
}

func (c *coordinator) dial(name string) (io.ReadWriteCloser, error) {
	if name == c.opt.Node {
		near, far := net.Pipe()
		c.tasks.Go(func() { c.serve(newConn(far)) })
		return near, nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, dialTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, PeerPath, nil)
	if err != nil {
		return nil, err
	}
	req.Host, req.Header = name, http.Header{"Connection": {"Upgrade"}, "Upgrade": {upgradeProtocol}}
	res, err := c.opt.Cluster.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("%w; start it, or back up the running nodes one by one", err)
	}
	if raw, ok := res.Body.(io.ReadWriteCloser); ok {
		return raw, nil
	}
	return nil, errors.Join(errors.New("it is still starting or resynchronizing; try again later"), res.Body.Close())
}

// ask runs one step on one member.
func (c *coordinator) ask(p *peer, step command) error {
	defer func(began time.Time) { p.took += time.Since(began) }(time.Now())
	_ = p.conn.send(step, nil) // the reply, or its absence, has the cause
	for {
		p.last = reply{}
		switch err := p.conn.receive(&p.last); {
		case err != nil:
			return memberError(p.Name, err)
		case p.last.Busy:
			return memberError(p.Name, fmt.Errorf("%w; wait until it has ended", persistence.ErrBackupInProgress))
		case p.last.Error != "":
			return memberError(p.Name, errors.New(p.last.Error))
		case p.last.Part == nil:
			return nil
		}
		if err := c.addPart(p, *p.last.Part); err != nil {
			return err
		}
	}
}

// askAll runs a step on all members in parallel, and returns the first error.
func (c *coordinator) askAll(step command) error {
	var asking sync.WaitGroup
	for _, p := range c.peers {
		asking.Go(func() {
			if err := c.ask(p, step); err != nil {
				c.fail(err)
			}
		})
	}
	asking.Wait()
	return context.Cause(c.ctx)
}

// cut leaves all members pinned at a valid cut.
func (c *coordinator) cut() error {
	for attempt := 1; ; attempt++ {
		if err := c.tryCut(); err != nil {
			return err
		}
		i := slices.IndexFunc(c.peers, func(p *peer) bool { return p.last.Invalid != "" })
		if i < 0 {
			return nil
		}
		if attempt == maxCuts {
			slowest := slices.MaxFunc(c.peers, func(a, b *peer) int { return int((a.took - b.took).Milliseconds()) })
			return fmt.Errorf("found no consistent cut in %d attempts (node %s: %s); check the disk, network and load "+
				"of node %s, which took %v to respond", maxCuts, c.peers[i].Name, c.peers[i].last.Invalid, slowest.Name,
				slowest.took.Round(time.Millisecond))
		}
		clocks.Sleep(cutInterval, c.ctx.Done())
	}
}

func (c *coordinator) tryCut() (err error) {
	var index uint64
	if cluster := c.opt.Cluster; cluster != nil {
		defer cluster.ResumeMetadata()
		if index, err = cluster.PauseMetadata(); err != nil {
			return fmt.Errorf("cannot pause the changes of definitions: %w", err)
		}
	}
	if !slices.EqualFunc(c.memberNames(), c.peers, func(name string, p *peer) bool { return name == p.Name }) {
		return errors.New("the cluster's members have changed; try again")
	}
	for _, p := range c.peers {
		p.took = 0
	}
	c.manifest.Time = time.Now().UTC().Truncate(time.Millisecond)
	for _, step := range []string{stepAwait, stepHold, stepRelease} {
		if err := c.askAll(command{Step: step, Index: index}); err != nil {
			return err
		}
	}
	return nil
}

// addPart records a part, and copies it from the connection to the file unless the member has uploaded it.
func (c *coordinator) addPart(p *peer, part Part) (err error) {
	c.output.Lock()
	defer c.output.Unlock()
	if c.store == nil {
		err = c.writeEntry(partName(p.Name, len(p.Parts)), part.Size, p.conn.in)
	}
	if errors.Is(err, errClosed) || errors.Is(err, errStalled) {
		err = memberError(p.Name, err)
	}
	if err != nil {
		c.fail(err) // before the next member fails on the incomplete entry
		return err
	}
	p.Parts = append(p.Parts, part)
	c.copied += part.Size
	return c.progress(c.copied, max(c.total, c.copied))
}

func (c *coordinator) writeEntry(name string, size int64, from io.Reader) error {
	header := &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600, ModTime: c.manifest.Time}
	if c.copied == 0 {
		header.PAXRecords = map[string]string{previewKey: c.manifest.preview()}
	}
	err := c.file.WriteHeader(header)
	if err == nil {
		_, err = io.CopyBuffer(c.file, io.LimitReader(from, size), c.buffer)
	}
	return err
}

// complete writes the manifest.
func (c *coordinator) complete() error {
	for i, p := range c.peers {
		c.manifest.Members[i] = p.Member
	}
	data, err := c.manifest.encode()
	if err != nil {
		return err
	}
	if c.store != nil {
		return completeInStore(c.ctx, c.store, &c.manifest, data)
	}
	if err := c.writeEntry(manifestName, int64(len(data)), bytes.NewReader(data)); err != nil {
		return err
	}
	return c.file.Close()
}
