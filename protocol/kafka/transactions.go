package kafka

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/internal/stream"
	"github.com/leveretmq/leveret/protocol/kafka/group"
	"github.com/leveretmq/leveret/protocol/kafka/txn"
)

// transactionAPIs lacks the versions of AddPartitionsToTxn that only Kafka's brokers send to each other.
func transactionAPIs() []api {
	return []api{
		newAPI(0, 5, (*conn).initProducerID),
		newAPI(0, 3, (*conn).addPartitionsToTxn),
		newAPI(0, 4, (*conn).addOffsetsToTxn),
		newAPI(0, 4, (*conn).txnOffsetCommit),
		newAPI(0, 4, (*conn).endTxn),
		newAPI(0, 0, (*conn).describeTransactions),
		newAPI(0, 1, (*conn).listTransactions),
		newAPI(0, 0, (*conn).describeProducers),
	}
}

// checkTransactionAccess requires the write permission on a transactional ID.
func (c *conn) checkTransactionAccess(id string) error {
	if !txn.IsValidID(id) {
		return txn.ErrID
	}
	if err := c.ctx.Err(); err != nil { // an authorization backend can be slow for each of many IDs
		return err
	}
	if c.session.CheckQueueAccess(id, broker.Write) != nil {
		return errorf(codeTransactionalIDAuthorizationFailed, "access to transactional ID '%s' in vhost '%s' refused "+
			"for user '%s': the user needs the write permission on that name", id, c.vhost, c.login.user)
	}
	return nil
}

// transactions returns the coordinator of a transactional ID if it is on this node, and the user may use the ID.
func (c *conn) transactions(id string) (*txn.Coordinator, error) {
	if err := c.checkTransactionAccess(id); err != nil {
		return nil, err
	}
	return c.srv.opt.Transactions.Coordinator(c.ctx, c.vhost)
}

// transactionCode returns the code of an error, and logs the error, because these responses have no field for its text.
func (c *conn) transactionCode(id string, err error, knowsProducerFenced bool) int16 {
	code := groupCode(err)
	switch {
	case err == nil || err == txn.ErrBusy || err == group.ErrNotCoordinator || c.ctx.Err() != nil:
		return code
	case errors.Is(err, stream.ErrTransactionLimit):
		code = codePolicyViolation
	case err == txn.ErrFenced && !knowsProducerFenced:
		code = codeInvalidProducerEpoch
	}
	c.warnOnce("transactional request refused", "transactional_id", truncate(id, txn.MaxIDBytes), "err", err)
	return code
}

func (c *conn) initProducerID(r *kmsg.InitProducerIDRequest) *kmsg.InitProducerIDResponse {
	id, p := stringOf(r.TransactionalID), txn.NoProducer
	if id == "" {
		return &kmsg.InitProducerIDResponse{ProducerID: txn.NewProducerID()}
	}
	current := txn.NoProducer
	if r.Version >= 3 && r.ProducerID >= 0 {
		current = txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}
	}
	coordinator, err := c.transactions(id)
	if err == nil {
		err = c.srv.opt.Transactions.Enable(c.ctx)
	}
	if err == nil {
		p, err = coordinator.Init(c.ctx, id, time.Duration(r.TransactionTimeoutMillis)*time.Millisecond, current)
	}
	return &kmsg.InitProducerIDResponse{ErrorCode: c.transactionCode(id, err, r.Version >= 4), ProducerID: p.ID,
		ProducerEpoch: p.Epoch}
}

// addPartitionsToTxn adds all partitions or none.
func (c *conn) addPartitionsToTxn(r *kmsg.AddPartitionsToTxnRequest) *kmsg.AddPartitionsToTxnResponse {
	coordinator, err := c.transactions(r.TransactionalID)
	topics, resp := offsetTopics{c: c, err: err, writes: true}, kmsg.NewPtrAddPartitionsToTxnResponse()
	partitions, others := map[uint64]txn.Partition{}, codeNone
	for _, t := range r.Topics {
		results := make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(t.Partitions))
		for i, n := range t.Partitions {
			id, code := topics.streamID(t.Topic, n)
			if results[i].Partition, results[i].ErrorCode = n, code; code != codeNone {
				others = codeOperationNotAttempted
			}
			partitions[id] = txn.Partition{Stream: id, Topic: t.Topic, Index: n}
		}
		resp.Topics = append(resp.Topics, kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic, Partitions: results})
	}
	if err = topics.err; err == nil && others == codeNone {
		err = coordinator.Add(c.ctx, r.TransactionalID, txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch},
			partitions)
	}
	code := c.transactionCode(r.TransactionalID, err, r.Version >= 2)
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = cmp.Or(code, t.Partitions[i].ErrorCode, others)
		}
	}
	return resp
}

// addOffsetsToTxn only opens the transaction, because its coordinator is also that of every group.
func (c *conn) addOffsetsToTxn(r *kmsg.AddOffsetsToTxnRequest) *kmsg.AddOffsetsToTxnResponse {
	coordinator, err := c.transactions(r.TransactionalID)
	if err == nil {
		err = c.checkGroupAccess(r.Group)
	}
	if err == nil {
		err = coordinator.Add(c.ctx, r.TransactionalID, txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch}, nil)
	}
	return &kmsg.AddOffsetsToTxnResponse{ErrorCode: c.transactionCode(r.TransactionalID, err, r.Version >= 2)}
}

func (c *conn) txnOffsetCommit(r *kmsg.TxnOffsetCommitRequest) *kmsg.TxnOffsetCommitResponse {
	coordinator, err := c.transactions(r.TransactionalID)
	if err == nil {
		err = c.checkGroupAccess(r.Group)
	}
	topics, resp := offsetTopics{c: c, err: err}, kmsg.NewPtrTxnOffsetCommitResponse()
	for _, t := range r.Topics {
		results := make([]kmsg.TxnOffsetCommitResponseTopicPartition, len(t.Partitions))
		for i, p := range t.Partitions {
			results[i].Partition = p.Partition
			results[i].ErrorCode = topics.add(t.Topic, p.Partition, p.Offset, p.Metadata)
		}
		resp.Topics = append(resp.Topics, kmsg.TxnOffsetCommitResponseTopic{Topic: t.Topic, Partitions: results})
	}
	if err = topics.err; err == nil {
		err = coordinator.Stage(c.ctx, r.TransactionalID, txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch},
			identity(r.Group, r.MemberID, r.InstanceID, r.Generation), topics.offsets)
	}
	code := c.transactionCode(r.TransactionalID, err, false)
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			t.Partitions[i].ErrorCode = cmp.Or(code, t.Partitions[i].ErrorCode)
		}
	}
	return resp
}

func (c *conn) endTxn(r *kmsg.EndTxnRequest) *kmsg.EndTxnResponse {
	coordinator, err := c.transactions(r.TransactionalID)
	if err == nil {
		err = coordinator.End(c.ctx, r.TransactionalID, txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch},
			r.Commit)
	}
	return &kmsg.EndTxnResponse{ErrorCode: c.transactionCode(r.TransactionalID, err, r.Version >= 2)}
}

func (c *conn) describeTransactions(r *kmsg.DescribeTransactionsRequest) *kmsg.DescribeTransactionsResponse {
	resp, ids := kmsg.NewPtrDescribeTransactionsResponse(), distinct(r.TransactionalIDs)
	var all []txn.Description
	coordinator, err := c.srv.opt.Transactions.Coordinator(c.ctx, c.vhost)
	if err == nil && len(ids) > 0 {
		all, err = coordinator.Describe(c.ctx, ids)
	}
	topics := offsetTopics{c: c}
	for _, id := range ids {
		state := kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id, StartTimestamp: -1,
			ErrorCode: groupCode(cmp.Or(c.checkTransactionAccess(id), err))}
		i, found := slices.BinarySearchFunc(all, id,
			func(d txn.Description, id string) int { return cmp.Compare(d.ID, id) })
		if !found {
			state.ErrorCode = cmp.Or(state.ErrorCode, txn.ErrNotFound.Code)
		} else if state.ErrorCode == codeNone {
			describeTransaction(&state, all[i], &topics)
		}
		resp.TransactionStates = append(resp.TransactionStates, state)
	}
	return resp
}

// describeTransaction leaves out the topics that the user may not see.
func describeTransaction(
	state *kmsg.DescribeTransactionsResponseTransactionState, d txn.Description, topics *offsetTopics,
) {
	state.State, state.TimeoutMillis = d.Phase.String(), int32(d.Timeout.Milliseconds())
	if state.ProducerID, state.ProducerEpoch = d.Producer.ID, d.Producer.Epoch; d.Phase.IsActive() {
		state.StartTimestamp = d.Since.UnixMilli()
	}
	for i, p := range d.Partitions {
		if topics.find(p.Topic).partitions == nil {
			continue
		}
		if i == 0 || p.Topic != d.Partitions[i-1].Topic {
			state.Topics = append(state.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: p.Topic})
		}
		last := &state.Topics[len(state.Topics)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
}

// listTransactions lists the IDs that this node coordinates. Clients ask every node.
func (c *conn) listTransactions(r *kmsg.ListTransactionsRequest) *kmsg.ListTransactionsResponse {
	resp, states := kmsg.NewPtrListTransactionsResponse(), map[string]bool{"Dead": false, "PrepareEpochFence": false}
	for phase := range txn.Aborted + 1 {
		states[phase.String()] = len(r.StateFilters) == 0
	}
	for _, name := range r.StateFilters {
		if _, known := states[name]; !known {
			resp.UnknownStateFilters = append(resp.UnknownStateFilters, name)
		}
		states[name] = true
	}
	if !c.mayCoordinate() {
		return resp
	}
	slices.Sort(r.ProducerIDFilters)
	matches := func(d txn.Description) bool {
		_, named := slices.BinarySearch(r.ProducerIDFilters, d.Producer.ID)
		return (named || len(r.ProducerIDFilters) == 0) && states[d.Phase.String()] &&
			(r.DurationFilterMillis < 0 || time.Since(d.Since).Milliseconds() > r.DurationFilterMillis) &&
			c.checkTransactionAccess(d.ID) == nil
	}
	var all []txn.Description
	coordinator, err := c.srv.opt.Transactions.Coordinator(c.ctx, c.vhost)
	if err == nil {
		all, err = coordinator.List(c.ctx, matches)
	}
	if err != nil { // an empty list would say that there are no transactions
		resp.ErrorCode = codeCoordinatorLoadInProgress
		return resp
	}
	for _, d := range all {
		resp.TransactionStates = append(resp.TransactionStates, kmsg.ListTransactionsResponseTransactionState{
			TransactionalID: d.ID, ProducerID: d.Producer.ID, TransactionState: d.Phase.String()})
	}
	return resp
}

// maxDescribedProducers limits a response to DescribeProducers. Beyond it, partitions list only their open
// transactions, which is what Flink and Kafka's tools look for.
const maxDescribedProducers = 100_000

func (c *conn) describeProducers(r *kmsg.DescribeProducersRequest) *kmsg.DescribeProducersResponse {
	resp, seen, listed := kmsg.NewPtrDescribeProducersResponse(), map[*partition]bool{}, 0
	c.partitions.begin()
	for _, t := range r.Topics {
		results := kmsg.DescribeProducersResponseTopic{Topic: t.Topic}
		for _, n := range t.Partitions {
			var all []stream.Producer
			p, err := c.openPartition(t.Topic, n, broker.Read)
			if seen[p] { // repeating a partition must not multiply the response
				continue
			} else if err == nil {
				seen[p] = true
				all, err = awaitLeader(c.ctx, p.leader.Producers)
			}
			result := kmsg.DescribeProducersResponseTopicPartition{Partition: n, ErrorCode: codeOf(err)}
			for _, one := range all {
				if listed++; listed <= maxDescribedProducers || one.OpenAt >= 0 {
					result.ActiveProducers = append(result.ActiveProducers,
						kmsg.DescribeProducersResponseTopicPartitionActiveProducer{ProducerID: one.ID,
							ProducerEpoch: int32(one.Epoch), LastSequence: one.Sequence, LastTimestamp: one.Time,
							CoordinatorEpoch: -1, CurrentTxnStartOffset: one.OpenAt})
				}
			}
			results.Partitions = append(results.Partitions, result)
		}
		resp.Topics = append(resp.Topics, results)
	}
	return resp
}
