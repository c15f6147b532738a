package kafka

import (
	"encoding/binary"
	"io"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leveretmq/leveret/broker"
	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/testkit"
)

// requestStart returns the size and the API key of a request.
func requestStart(size uint32, key kmsg.Key) []byte {
	return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(nil, size), uint16(key))
}

func TestClientWithoutSASLIsToldImmediately(t *testing.T) {
	for _, o := range []Options{{Mechanisms: []string{"PLAIN"}}, {AnonymousPassword: "wrong"}} {
		synctest.Test(t, func(t *testing.T) {
			o.AutoCreateTopics = true
			f := newFixture(t, broker.Options{}, o)
			c, start := f.connect(), time.Now()
			resp := call[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 8, AllowAutoTopicCreation: true,
				Topics: []kmsg.MetadataRequestTopic{{Topic: new("t")}}})
			testkit.Equal(t, "Metadata", resp.Topics[0].ErrorCode, codeTopicAuthorizationFailed)
			testkit.Equal(t, "delay", time.Since(start), 0)
			c.expectDisconnect()

			c = f.connect()
			found := call[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{Version: 2})
			testkit.Equal(t, "FindCoordinator", found.ErrorCode, codeGroupAuthorizationFailed)
			c.expectDisconnect()

			c = f.connect()
			c.send(&kmsg.CreateTopicsRequest{Version: 4})
			c.expectDisconnect()
		})
	}
}

func TestLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, broker.Options{}, Options{Mechanisms: []string{"PLAIN"}})
		f.setUser("a:b", "", "", "")
		_, err := f.broker.VHosts.Put(t.Context(), broker.VHostOptions{Name: "v"})
		testkit.Check(t, err)
		_, err = f.broker.Users.PutPermission(t.Context(), meta.Permission{User: "a:b", VHost: "v"})
		testkit.Check(t, err)
		for name, vhost := range map[string]string{"a:b": "/", "v:a:b": "v"} {
			c := f.connect()
			testkit.Equal(t, "login", c.authenticate(name, "a:b").ErrorCode, codeNone)
			v := f.registry.Connections()[0]
			id, _ := v.Properties.Get("client_id")
			testkit.Equal(t, "connection", [4]any{v.Protocol, v.User, v.VHost, id}, [4]any{"Kafka", "a:b", vhost, "test"})
			testkit.Equal(t, "renewal", c.authenticate(name, "a:b").ErrorCode, codeNone)
			testkit.Equal(t, "another user", c.authenticate("guest", "guest").ErrorCode, codeSASLAuthenticationFailed)
			c.expectDisconnect()
		}

		c := f.connect()
		testkit.Equal(t, "wrong password", c.authenticate("guest", "wrong").ErrorCode, codeSASLAuthenticationFailed)
		c.expectDisconnect()

		c = f.connect()
		resp := call[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"})
		testkit.Equal(t, "SCRAM", resp.ErrorCode, codeUnsupportedSASLMechanism)

		c = f.connect()
		c.send(&kmsg.MetadataRequest{})
		c.expectDisconnect()

		c = f.connect()
		call[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
		c.write([]byte("\x00\x00\x00\x11guest\x00guest\x00guest"))
		testkit.Equal(t, "size of the response to a raw token", len(c.read()), 0)
		testkit.Equal(t, "brokers", len(metadataOf(c).Brokers), 1)
	})
}

func TestUnsupportedRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		c := f.connect()
		c.send(&kmsg.ApiVersionsRequest{Version: 5})
		versions := receive[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{})
		testkit.Equal(t, "ApiVersions", versions.ErrorCode, codeUnsupportedVersion)
		testkit.Equal(t, "listed APIs", len(versions.ApiKeys), len(apiTable()))
		testkit.Equal(t, "Vote", call[*kmsg.VoteResponse](c, &kmsg.VoteRequest{}).ErrorCode, codeUnsupportedVersion)
		c.send(&kmsg.ListOffsetsRequest{Version: 10}) // the response has no field for the error
		c.expectDisconnect()
	})
}

func TestBadRequestsCloseTheConnection(t *testing.T) {
	withCount := func(r kmsg.Request, count uint32) []byte { // r must end with an empty array
		b := encodeRequest(r, 1)
		binary.BigEndian.PutUint32(b[len(b)-4:], count)
		return b
	}
	manyPartitions := produceRequest("t", 0, nil)
	manyPartitions.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, maxDataPartitions+1)
	for name, request := range map[string][]byte{
		"negative size":       requestStart(math.MaxUint32, kmsg.Metadata),
		"large before login":  requestStart(maxLoginRequest+1, kmsg.ApiVersions),
		"large Metadata":      requestStart(maxRequest+1, kmsg.Metadata),
		"large Produce":       requestStart(maxOversizedProduce+1, kmsg.Produce),
		"AMQP":                []byte("AMQP\x00\x00\x09\x01"),
		"long string":         encodeRequest(&kmsg.DeleteTopicsRequest{Version: 4, TopicNames: []string{strings.Repeat("x", maxString+1)}}, 1),
		"huge body tag count": append(requestStart(18, kmsg.ApiVersions), 0, 3, 0, 0, 0, 1, 0, 0, 0, 1, 1, 0xff, 0xff, 0xff, 0xff, 0x0f),
		"short header":        requestStart(2, kmsg.Metadata),
		"unknown API":         append(requestStart(10, 999), make([]byte, 8)...),
		"huge array":          withCount(&kmsg.MetadataRequest{}, math.MaxInt32),
		"huge Produce array":  withCount(&kmsg.ProduceRequest{Version: 8}, math.MaxInt32),
		"too many partitions": encodeRequest(manyPartitions, 1),
		"huge tag count":      append(requestStart(15, kmsg.ApiVersions), 0, 3, 0, 0, 0, 1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f),
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fixture) {
				c, start := f.connect(), time.Now()
				c.write(request)
				c.expectDisconnect()
				testkit.Equal(t, "delay", time.Since(start), 0)
			})
		})
	}
}

func TestTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, broker.Options{}, Options{IdleTimeout: 20 * time.Second})
		start := time.Now()
		f.connect().expectDisconnect()
		testkit.Equal(t, "handshake timeout", time.Since(start), 10*time.Second)

		f.addTopic("t", 1)
		c, r := f.connect(), fetchRequest("t", 0)
		r.MaxWaitMillis = 40_000
		c.expectFetch(r, ";") // waiting for the server is not idle
		start = time.Now()
		c.expectDisconnect()
		testkit.Equal(t, "idle timeout", time.Since(start).Truncate(5*time.Second), 20*time.Second)
	})
}

func TestSpareConnectionLogsNoWarning(t *testing.T) {
	var log strings.Builder
	synctest.Test(t, func(t *testing.T) {
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c := newFixture(t, broker.Options{}, Options{Logger: logger}).connect()
		call[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{})
		c.expectDisconnect()
	})
	testkit.Equal(t, "warnings", log.String(), "")
}

func TestSilentClientsCannotKeepTheMemoryBudget(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.broker.Budgets.SetWatermark(1 << 20)
		large := batchOf(strings.Repeat("x", 4<<20))
		for range 2 { // the first takes the budget, and the second the exemption from it
			f.connect().write(encodeRequest(produceRequest("t", 0, large), 1)[:2<<20])
		}
		f.connect().expectProduce("t", 0, batchOf("small"), "0")
		f.connect().expectProduce("t", 0, large, "1")
	})
}

// The readers that wait for the budget may belong to another protocol.
func TestSilentClientReleasesExhaustedBudget(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.connect().write(encodeRequest(produceRequest("t", 0, batchOf(strings.Repeat("x", 4<<20))), 1)[:2<<20])
		time.Sleep(time.Second)
		f.broker.Budgets.SetWatermark(1 << 20)
		testkit.Equal(t, "exhausted at first", f.broker.Budgets.PartialBodies.Exhausted(), true)
		time.Sleep(11 * time.Second)
		testkit.Equal(t, "exhausted after two intervals", f.broker.Budgets.PartialBodies.Exhausted(), false)
	})
}

func TestWaitingFetchHoldsNoDecodeBudget(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.addTopic("wide", 1000)
		c, r := f.connect(), fetchRequest("wide", make([]int64, 1000)...)
		r.MaxWaitMillis = 30_000
		c.send(r)
		synctest.Wait()
		testkit.Equal(t, "used budget", f.server.decoded.Load(), 0)
		f.connect().expectProduce("wide", 999, batchOf("a"), "0")
		testkit.Equal(t, "records", fetchResult(t, receive[*kmsg.FetchResponse](c, r)), strings.Repeat(";", 999)+"0a;")
	})
}

func TestOperatorEndsWaitingConnections(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"close":        func(f *fixture) { f.registry.CloseConnection(f.registry.Connections()[0].Name, "test") },
		"maintenance":  func(f *fixture) { f.registry.CloseConnections("maintenance") },
		"delete user":  func(f *fixture) { testkit.Check(f.t, f.broker.Users.Delete(f.t.Context(), "app")) },
		"delete vhost": func(f *fixture) { testkit.Check(f.t, f.broker.VHosts.Delete(f.t.Context(), "/")) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, f *fixture) {
				f.setUser("app", "", "", ".*")
				c, r := f.connectAs("app"), fetchRequest("t", 0)
				r.MaxWaitMillis = 30_000
				c.send(r)
				synctest.Wait()
				end(f)
				go io.Copy(io.Discard, c.nc) // the Fetch may be answered with an error first
				synctest.Wait()
				testkit.Equal(t, "connections", len(f.registry.Connections()), 0)
			})
		})
	}
}

func TestConnectionLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.setUser("app", "", "", "")
		testkit.Check(t, f.broker.Users.SetLimit(t.Context(), "app", "max-connections", []byte("1")))
		f.connectAs("app")
		testkit.Equal(t, "second login", f.connect().authenticate("app", "app").ErrorCode, codeSASLAuthenticationFailed)
	})
}

// FuzzRequest checks that no request makes the server panic, hang or leak its decode budget.
func FuzzRequest(f *testing.F) {
	for r := range everyVersion {
		f.Add(encodeRequest(r, 1)[4:])
		populate(r)
		f.Add(encodeRequest(r, 1)[4:])
	}
	f.Add(encodeRequest(produceRequest("t", 0, sequenced(0, 0, "a", "b")), 1)[4:])
	f.Add(encodeRequest(fetchRequest("t", 0, 1), 1)[4:])
	f.Add(encodeRequest(&kmsg.ListOffsetsRequest{Version: 5, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: "t", Partitions: make([]kmsg.ListOffsetsRequestTopicPartition, 1)},
	}}, 1)[4:])
	f.Fuzz(func(t *testing.T, request []byte) {
		inBubble(t, func(t *testing.T, f *fixture) {
			c := f.connect()
			c.expectProduce("t", 0, batchOf("a"), "0")
			go io.Copy(io.Discard, c.nc)
			// The server may close the connection before it has read everything.
			_, _ = c.nc.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(request))), request...))
			synctest.Wait()
			testkit.Check(t, f.server.Shutdown(t.Context()))
			testkit.Equal(t, "used budget", f.server.decoded.Load(), 0)
		})
	})
}

func TestInitialFrameMaxAdmitsLargeCredentials(t *testing.T) {
	f, password := startFixture(t, Options{InitialFrameMax: 300_000}), strings.Repeat("p", 200_000)
	f.addTopic("t", 1)
	f.setUser("u", ".*", ".*", ".*")
	_, err := f.broker.Users.Put(t.Context(), broker.UserOptions{Name: "u", Password: &password})
	testkit.Check(t, err)
	c := f.connect()
	testkit.Equal(t, "login", c.authenticate("u", password).ErrorCode, codeNone)
	testkit.Equal(t, "topics", len(call[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 8}).Topics), 1)

	c = f.connect()
	call[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	c.write(requestStart(300_001, kmsg.SASLAuthenticate))
	c.expectDisconnect()
}
