package kafka

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/internal/testkit"
)

// transactor is a producer with the transactional ID "tx", which uses the topic "t" and the group "g".
type transactor struct {
	*testClient
	id    int64
	epoch int16
}

func (c *testClient) initTransactions() (transactor, int16) {
	call[*kmsg.FindCoordinatorResponse](c,
		&kmsg.FindCoordinatorRequest{Version: 1, CoordinatorKey: "tx", CoordinatorType: transactionCoordinator})
	r := call[*kmsg.InitProducerIDResponse](c,
		&kmsg.InitProducerIDRequest{TransactionalID: new("tx"), TransactionTimeoutMillis: 5000})
	return transactor{c, r.ProducerID, r.ProducerEpoch}, r.ErrorCode
}

func (x transactor) add(partitions ...int32) (codes string) {
	for _, p := range call[*kmsg.AddPartitionsToTxnResponse](x.testClient, &kmsg.AddPartitionsToTxnRequest{
		TransactionalID: "tx", ProducerID: x.id, ProducerEpoch: x.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: partitions}}}).Topics[0].Partitions {
		codes += codeNames[p.ErrorCode] + ";"
	}
	return codes
}

func (x transactor) batch(sequence int32) []byte {
	return editBatch(batchOf("x"), func(b *kmsg.RecordBatch) {
		b.Attributes, b.ProducerID, b.ProducerEpoch, b.FirstSequence = 0x10, x.id, x.epoch, sequence
	})
}

func (x transactor) expectBatch(sequence int32, want string) {
	x.t.Helper()
	r := produceRequest("t", 0, x.batch(sequence))
	r.TransactionID = new("tx")
	testkit.Equal(x.t, "Produce", produceResult(call[*kmsg.ProduceResponse](x.testClient, r)), want)
}

func (x transactor) stage(member string, generation int32) int16 {
	return call[*kmsg.TxnOffsetCommitResponse](x.testClient,
		&kmsg.TxnOffsetCommitRequest{Version: 3, TransactionalID: "tx",
			Group: "g", ProducerID: x.id, ProducerEpoch: x.epoch, MemberID: member, Generation: generation,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t",
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 7}}}},
		}).Topics[0].Partitions[0].ErrorCode
}

func (x transactor) commit(version int16) int16 {
	return call[*kmsg.EndTxnResponse](x.testClient, &kmsg.EndTxnRequest{Version: version, TransactionalID: "tx",
		ProducerID: x.id, ProducerEpoch: x.epoch, Commit: true}).ErrorCode
}

func TestTimeoutReleasesAWaitingFetch(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		x, _ := c.initTransactions()
		x.expectBatch(0, "INVALID_TXN_STATE")
		testkit.Equal(t, "AddPartitionsToTxn", x.add(0), "NONE;")
		x.expectBatch(0, "0")
		c.expectProduce("t", 0, batchOf("plain"), "1")
		r := fetchRequest("t", 0)
		r.IsolationLevel = readCommitted
		p := call[*kmsg.FetchResponse](c, r).Topics[0].Partitions[0]
		testkit.Equal(t, "open", fmt.Sprint(p.LastStableOffset, p.HighWatermark, len(p.RecordBatches)), "0 2 0")
		testkit.Equal(t, "latest offset", call[*kmsg.ListOffsetsResponse](c, &kmsg.ListOffsetsRequest{Version: 2,
			IsolationLevel: readCommitted, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t",
				Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}}},
		}).Topics[0].Partitions[0].Offset, 0)
		began := time.Now()
		r.MaxWaitMillis = 30_000
		c.expectFetch(r, "1p;")
		testkit.Equal(t, "wait", time.Since(began), 5*time.Second)
		c.expectFetch(fetchRequest("t", 0), "0x1p;")
		x.expectBatch(1, "INVALID_PRODUCER_EPOCH")
		testkit.Equal(t, "EndTxn", [2]int16{x.commit(1), x.commit(2)}, [2]int16{codeInvalidProducerEpoch, codeProducerFenced})
	})
}

func TestTransactionPermissions(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setUser("writer", "", "^(tx|t-0)$", "^t-")
		f.setUser("stranger", ".*", "^t-", ".*")
		x, _ := f.connectAs("writer").initTransactions()
		testkit.Equal(t, "forbidden partition", x.add(0, 1), "OPERATION_NOT_ATTEMPTED;TOPIC_AUTHORIZATION_FAILED;")
		testkit.Equal(t, "allowed partition", x.add(0), "NONE;")
		testkit.Equal(t, "forbidden group", x.stage("", -1), codeGroupAuthorizationFailed)
		c := f.connectAs("stranger")
		_, code := c.initTransactions()
		x.testClient = c
		x.expectBatch(0, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
		c.expectProduce("t", 0, x.batch(0), "TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
		for _, code := range []int16{code, x.stage("", -1), x.commit(0), call[*kmsg.DescribeTransactionsResponse](c,
			&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"tx"}}).TransactionStates[0].ErrorCode} {
			testkit.Equal(t, "forbidden ID", code, codeTransactionalIDAuthorizationFailed)
		}
		testkit.Equal(t, "listed", len(call[*kmsg.ListTransactionsResponse](c,
			&kmsg.ListTransactionsRequest{}).TransactionStates), 0)
	})
}

// The requests are those with which Flink finds and commits the transactions of a failed job.
func TestOpenTransactionIsListedAndResumed(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		x, _ := f.connect().initTransactions()
		testkit.Equal(t, "before the transaction", x.stage("", -1), codeInvalidTxnState)
		x.add(0, 1)
		x.expectBatch(0, "0")
		testkit.Equal(t, "offsets", [2]int16{x.stage("", -1), x.stage("zombie", 3)}, [2]int16{codeNone, codeUnknownMemberID})
		x.nc.Close()
		c := f.connect()
		x.testClient = c
		producer := call[*kmsg.DescribeProducersResponse](c, &kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}},
		}).Topics[0].Partitions[0].ActiveProducers[0]
		testkit.Equal(t, "first offset", producer.CurrentTxnStartOffset, 0)
		state := func() string {
			listed := call[*kmsg.ListTransactionsResponse](c, &kmsg.ListTransactionsRequest{
				StateFilters: []string{"Ongoing"}, ProducerIDFilters: []int64{producer.ProducerID}})
			d := call[*kmsg.DescribeTransactionsResponse](c,
				&kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"tx"}}).TransactionStates[0]
			o := call[*kmsg.OffsetFetchResponse](c,
				&kmsg.OffsetFetchRequest{Version: 7, Group: "g", RequireStable: true,
					Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}},
				}).Topics[0].Partitions[0]
			return fmt.Sprintln(len(listed.TransactionStates), d.State, len(d.Topics), o.Offset, codeNames[o.ErrorCode])
		}
		testkit.Equal(t, "open", state(), "1 Ongoing 1 -1 UNSTABLE_OFFSET_COMMIT\n")
		testkit.Equal(t, "commits", [2]int16{x.commit(3), x.commit(3)}, [2]int16{})
		testkit.Equal(t, "committed", state(), "0 CompleteCommit 0 7 NONE\n")
	})
}
