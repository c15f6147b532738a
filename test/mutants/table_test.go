package mutants

// powerCuts simulates replicated queues whose nodes lose power.
var powerCuts = test{pkg: "cluster/quorum", run: "TestPowerCuts", arguments: []string{"-seeds=100"}}

// operations simulates whole nodes under operator commands and faults. It stops at the first
// violation.
var operations = test{pkg: "cluster/quorum", run: "TestOperations", arguments: []string{"-seeds=1000"}}

// streams is operations for streams.
var streams = test{pkg: "cluster/quorum", run: "TestStreams", arguments: []string{"-seeds=100"}}

// rule selects a test of one safety rule in cluster/quorum.
func rule(name string) test { return test{pkg: "cluster/quorum", run: name} }

// Each mutant is named for the bug that it introduces.
var mutants = []mutant{
	{"a restart skips committed membership changes", "cluster/quorum/lifecycle.go",
		`rec.members(rec.trailer.conf, rec.commit)`,
		`rec.members(rec.trailer.conf, 0)`, operations},
	{"a replica that is being removed does not restart", "cluster/quorum/reconfigure.go",
		`r.Node == n.opts.NodeID }); i >= 0 {
		return q.Replicas[i], true
	}
	if rec != nil && rec.trailerPos != 0 {`,
		`r.Node == n.opts.NodeID && (!r.Leaving || r.Lost) }); i >= 0 {
		return q.Replicas[i], true
	}
	if false {`, operations},
	{"a queue that is not open yet counts as deleted", "cluster/remote/server_wait.go",
		`return nil, s.missingState(id)`,
		`return nil, queueDeleted`, operations},
	{"a consumer attaches to a replicated queue without a LeaderClient", "cluster/remote/server.go",
		`if isPeer && q != nil`,
		`if false && isPeer && q != nil`, test{pkg: "cluster/remote", run: "TestReplicatedQueueRefusesAPeersConsumer"}},
	{"a new replica starts before its definition is stored", "cluster/quorum/definition.go",
		`if !started || n.opts.AfterStored == nil {`,
		`if !started || true {`, rule("TestNewReplicaWaitsForItsDefinition")},
	{"a replica responds before its log is synced", "cluster/quorum/replica.go",
		`r.responses[0].pos < durable {`,
		`(r.responses[0].pos < durable || true) {`, powerCuts},
	{"a vote without entries is not persisted", "cluster/quorum/replica.go",
		`if m.Term != nil {`,
		`if m.Term != nil && len(m.GetEntries()) > 0 {`, rule("TestVoteSurvivesRestart")},
	{"a settlement is not restated after a copy of its message", "cluster/quorum/applied_state.go",
		`if onRemove(r); r.pos > trailerPos {`,
		`if onRemove(r); false {`, rule("TestControlRecordsAreRestatedAfterCopies")},
	{"delivery state is merged by log position instead of Raft index", "cluster/quorum/applied_state.go",
		`d.index >= s.delivery(seq).index {`,
		`true {`, rule("TestDeliveryStateOfLatestEntryWins")},
	{"recovery does not restate control records after a copy", "cluster/quorum/recovery.go",
		`rec.toRestate = append(rec.toRestate, rec.state.applyControl(o, e.index, e.trailerPos, func(record) {})...)`,
		`rec.state.applyControl(o, e.index, e.trailerPos, func(record) {})`,
		rule("TestControlRecordsAreRestatedAfterCopies")},
	{"control records of unapplied entries count as garbage", "cluster/quorum/log_state.go",
		`const controlSize = 12`,
		`const controlSize = 0`, rule("TestUnappliedControlRecordsCountAsLive")},
	{"a claim is matched by sequence number without its delivery index", "cluster/quorum/leadership.go",
		`s.lead.unclaimed[seq] != index || index == 0 || `,
		``, powerCuts},
	{"deliveries from an earlier leadership are accepted", "cluster/quorum/leader_tracker.go",
		`case ep != t.epoch || !t.connected:`,
		`case !t.connected:`, powerCuts},
	{"a queue opens before the entries of the previous leadership are applied", "cluster/quorum/replica.go",
		`r.applied >= r.last.index &&`,
		``, rule("TestQueueOpensAfterEarlierEntriesCommit")},
	{"a queue opens with older definitions than its previous leader had", "cluster/quorum/replica.go",
		`r.state.metadataIndex <= r.n.opts.MetadataIndex() &&`,
		``, rule("TestQueueDoesNotOpenWithOlderDefinitions")},
	{"a snapshot does not discard uncommitted entries", "cluster/quorum/recovery.go",
		`if i <= t.prev {`,
		`if true {`, rule("TestSnapshotDiscardsUncommittedEntries")},
	{"appends from an earlier leadership are not fenced", "cluster/quorum/leader_log.go",
		`if r.lead == a.lead && r.hard.term == a.lead.epoch.term {`,
		`if true {`, rule("TestEarlierLeadershipCannotAppend")},
	{"entries that Raft temporarily refuses are dropped", "cluster/quorum/propose.go",
		`Entries: es}) != nil {`,
		`Entries: es}) != nil {
		r.staged, r.stagedBytes = nil, 0`, powerCuts},
	{"unapplied entries are not rewritten when the cleaner reaches them", "cluster/quorum/relocate.go",
		`return p.pos == pos }) {
			r.rewriteUnapplied()`,
		`return p.pos == pos }) {`, rule("TestCleanerRewritesUnappliedEntries")},
	{"a queue opens before its leader has applied an entry of the current term", "cluster/quorum/replica.go",
		`r.isLeader && r.lead == nil && !r.openScheduled &&
		r.applied >= r.last.index`,
		`r.raw.BasicStatus().RaftState == raft.StateLeader && r.lead == nil && !r.openScheduled`, powerCuts},
	{"sequence numbers are reused", "cluster/quorum/leadership.go",
		`q.RestoreSettled(state.nextSeq, state.nextSeq-1)`,
		``, rule("TestSequenceNumbersAreNotReused")},
	{"resent batches are not deduplicated", "cluster/quorum/leadership.go",
		`accepted || stale {`,
		`false && (accepted || stale) {`, powerCuts},
	{"deliveries are sent before they are committed", "cluster/quorum/commit_barrier.go",
		`b.frames[n].index != 0 && b.frames[n].index <= b.commitIndex`,
		`true`, powerCuts},
	{"responses do not wait until earlier entries are committed", "cluster/remote/server.go",
		`case req.request == queue.RequestTouch && s.leader != nil:`,
		`case false:`, rule("TestResponsesWaitForEarlierCommits")},
	{"a lost snapshot is not reported to Raft", "cluster/quorum/frames.go",
		`if err != nil && kind == KindSnapshot {`,
		`if err != nil && false {`, rule("TestUndeliverableSnapshotIsSentAgain")},
	{"responses from an earlier session reach a restarted node", "cluster/quorum/commit_barrier.go",
		`b.closed || f.sessionClosed.Load()`,
		`b.closed`, rule("TestRestartedNodeGetsNoStaleResponses")},
	{"a refused batch is confirmed when it is resent", "cluster/remote/leader_server.go",
		`tags = append(tags, m.Tag)`,
		`_ = m`, test{pkg: "cluster/remote", run: "TestFailoverSim/refuses", arguments: []string{"-seeds=200"}}},
	{"an incarnation is reused", "cluster/transport/incarnation.go",
		`if next <= stored {`,
		`if false {`, test{pkg: "cluster/transport", run: "TestIncarnationsRise"}},
	{"an internal write does not wait for the log", "broker/receipt.go",
		`r.c.whenDurable(r.pos, `, `r.c.whenDurable(0, `, test{pkg: "broker", run: "TestReceipt"}},
	{"an internal write does not wait for other nodes", "broker/receipt.go",
		`r.afterWrites(r.writes, `, `r.afterWrites(nil, `, test{pkg: "broker", run: "TestReceipt"}},
	{"an internal write does not wait for its routes", "broker/receipt.go",
		`r.c.whenStored(r.ticket, `, `r.c.whenStored(0, `, test{pkg: "broker", run: "TestReceipt"}},
	{"a policy is applied before its commit", "broker/cluster_commit.go",
		`	if b.opt.MetadataLog == nil {
		f()`,
		`	if true {
		f()`, test{pkg: "broker", run: "TestPolicyWaitsForTheCommit|TestRolledBackChangesHaveNoSideEffects"}},
	{"a reply reveals a change that other nodes have not applied", "broker/cluster_commit.go",
		`b.opt.MetadataLog.WaitApplied(0, func() { reply(nil) })`,
		`reply(nil)`, test{pkg: "broker", run: "TestRepliesWaitUntilAllNodesApply"}},
	{"a late change from an earlier grant of the metadata write lock is accepted", "cluster/metalog/lock_state.go",
		`e.x != s.grantIndex || `,
		``, test{pkg: "cluster/metalog", run: "TestSimulation", arguments: []string{"-seeds=200"}}},
	{"an id is assigned from a block whose reservation was rolled back", "broker/meta/changeset.go",
		`s.blockEnd = 0`,
		``, test{pkg: "broker/meta", run: "TestRolledBackReservationIsNotUsed"}},
	{"a resent frame is delivered twice", "cluster/transport/read.go",
		`if seq <= c.session.received.Load() {`,
		`if false {`, test{pkg: "cluster/transport", run: "TestSim", arguments: []string{"-seeds=200"}}},

	// The invariants of replicated streams.
	{"a duplicate batch is confirmed before the original is committed", "queue/stream_session.go",
		`case !q.logged || q.opt.Log.Notify(pos, op):`,
		`case !q.logged || base == 0 || q.opt.Log.Notify(pos, op):`, rule("TestIsolatedStreamLeaderRevealsNoBatch")},
	{"a stream's leader shows uncommitted messages to readers", "queue/stream.go",
		`r.Time, true, true
	if q.opt.Replicated {`,
		`r.Time, true, true
	if q.opt.Replicated {
		_ = s.store.Append(r)
		s.store.Commit(s.end)`, rule("TestIsolatedStreamLeaderRevealsNoBatch")},
	{"a stream's replica releases records that it has not flushed", "cluster/quorum/stream.go",
		`s.store.Commit(s.r.state.nextSeq - 1)`,
		`s.store.Commit(s.r.state.nextSeq - 1)
	s.release(s.r.state.nextSeq - 1)`, rule("TestStreamSurvivesBlackouts")},
	{"a flush does not sync the segment file", "persistence/stream_append.go",
		`err = file.Datasync()`,
		``, rule("TestStreamSurvivesBlackouts")},
	{"a stream's snapshot is installed before its messages are flushed", "cluster/quorum/stream_catchup.go",
		`	if err := store.Flush(); err != nil {
		return copied, err`,
		`	if err := store.Flush(); err != nil {
		return copied, nil`, rule("TestStreamSnapshotWaitsForSegments")},
	{"a producer's sequence and its batch are in different entries", "queue/stream_state.go",
		`a := w.append()`,
		`a := q.opt.Log.Begin()
		defer a.Commit()`, rule("TestBatchAndSequenceShareAnEntry")},
	{"a stream's leader answers a query without committing an entry", "queue/stream_session.go",
		`c.q.forceAppend(w)`,
		``, rule("TestIsolatedStreamLeaderAnswersNoQuery")},
	{"a new leader forgets the sequences of producers", "queue/stream_state.go",
		`case index >= StreamStateBase:`,
		`case r.kind == stateProducer:
		case index >= StreamStateBase:`, streams},
	{"a catch-up deletes segment files before it has stored the start offset", "cluster/quorum/stream_catchup.go",
		`r.stream.copiedStart = max(r.stream.copiedStart, start)`,
		``, rule("TestCatchUpIsInterruptedAfterRetention")},
	{"a removed replica deletes its segment files before its tombstone is durable", "cluster/quorum/stream.go",
		`s.r.n.log.Notify(pos, deletion) {`,
		`true {`, rule("TestRemovedStreamReplicaKeepsFilesUntilTombstone")},
	// The wakeups of quiesced groups.
	{"a quiesced follower misses the end of its leader's leadership", "cluster/quorum/leader_tracker.go",
		`t.n.wake(r)`,
		`_ = r`, rule("TestQuiescedFollowersReplaceAStoppedLeader")},
	{"a leader quiesces before it has sent the commit index", "cluster/quorum/quiescence.go",
		`inSync && r.wasInSync && !changed, inSync`,
		`inSync, inSync`, rule("TestCongestedLinkCausesNoElectionInAnIdleGroup")},
	{"the groups stay quiesced when a node recovers", "cluster/quorum/peers.go",
		`	} else {
		n.resumeWith(node)`,
		`	} else {`, rule("TestQuiescedLeaderLearnsThatItWasDeposed")},
	{"a voter forgets a pre-vote that arrived before its leader failed", "cluster/quorum/election.go",
		`r.ignoredPreVote = m`,
		``, rule("TestFailoverNeedsNoRetry")},
	// The invariants of the archive.
	{"an object counts as archived although its upload has failed", "archive/upload.go",
		`case err == nil:`,
		`case err == nil || notStored:`, test{pkg: "server", run: "TestFailedUploadsKeepLocalMessages"}},
	{"local retention passes an object whose descriptor is not committed", "archive/upload.go",
		`err = a.commit(encodeValue(d.valueKey(), d))`,
		``, test{pkg: "server", run: "TestArchiveOutlivesRestartAndPolicy"}},
	{"local retention trusts a descriptor without asking the store", "archive/local_retention.go",
		`a.check(objects); err != nil`,
		`a.check(nil); err != nil`, test{pkg: "server", run: "TestLostObjectsAreUploadedAgain"}},
	{"a copy of a stream takes the objects of its original for orphans", "archive/sweep.go",
		`!now.header.hasBegun(upload)`,
		`upload.Epoch > now.header.Epoch`, test{pkg: "server", run: "TestOutdatedCopyLeavesTheArchiveAlone"}},
}
