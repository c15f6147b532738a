package kafka

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// api is an API that the server implements.
type api struct {
	key      kmsg.Key
	min, max int16 // the versions
	handle   func(*conn, kmsg.Request) kmsg.Response
}

// apiTable returns the APIs that the server implements and advertises.
func apiTable() map[kmsg.Key]api {
	table := map[kmsg.Key]api{}
	for _, a := range slices.Concat(configAPIs(), groupAPIs(), transactionAPIs(), clusterAPIs(), absentAPIs(), []api{
		// librdkafka compresses only if version 0 is advertised. The reader calls produce itself.
		{key: kmsg.Produce, min: 0, max: 11},
		newAPI(0, 4, (*conn).apiVersions),
		newAPI(0, 1, (*conn).saslHandshake),
		newAPI(0, 2, (*conn).saslAuthenticate),
		newAPI(0, 12, (*conn).metadata),
		newAPI(4, 17, (*conn).fetch),
		newAPI(1, 9, (*conn).listOffsets),
		newAPI(0, 6, (*conn).deleteTopics),
	}) {
		table[a.key] = a
	}
	return table
}

// newAPI returns the API of the request type Req with a range of versions. The handler may block, and
// must return soon after conn.ctx is cancelled. It runs only after the login, and never concurrently
// with another handler of its connection. It may keep parts of the request, which then keep the whole
// request in memory. It need not set the version of the response.
func newAPI[Req kmsg.Request, Resp kmsg.Response](min, max int16, handle func(*conn, Req) Resp) api {
	var none Req
	return api{kmsg.Key(none.Key()), min, max,
		func(c *conn, r kmsg.Request) kmsg.Response { return handle(c, r.(Req)) }}
}

func (c *conn) apiVersions(r *kmsg.ApiVersionsRequest) *kmsg.ApiVersionsResponse {
	if r.ClientSoftwareName != "" {
		c.mu.Lock()
		c.client.software = truncate(r.ClientSoftwareName, maxClientText)
		c.client.version = truncate(r.ClientSoftwareVersion, maxClientText)
		c.mu.Unlock()
	}
	resp, apis := kmsg.NewPtrApiVersionsResponse(), c.srv.apis
	for _, key := range slices.Sorted(maps.Keys(apis)) {
		a := apis[key]
		resp.ApiKeys = append(resp.ApiKeys,
			kmsg.ApiVersionsResponseApiKey{ApiKey: int16(key), MinVersion: a.min, MaxVersion: a.max})
	}
	return resp
}

// header is the header of a request.
type header struct {
	key         kmsg.Key
	version     int16
	correlation int32
}

// fixedHeaderSize includes the length of the client ID.
const fixedHeaderSize = 10

var errShortHeader = errors.New("malformed request: the header is incomplete")

// parseHeader splits a request. The body of a flexible version still starts with the header's tags.
func parseHeader(request []byte) (h header, clientID, body []byte, err error) {
	if len(request) < fixedHeaderSize {
		return h, nil, nil, errShortHeader
	}
	h = header{kmsg.Key(int16At(request)), int16At(request[2:]), int32At(request[4:])}
	n := max(int(int16At(request[8:])), 0)
	if n > len(request)-fixedHeaderSize {
		return h, nil, nil, errShortHeader
	}
	return h, request[fixedHeaderSize:][:n], request[fixedHeaderSize+n:], nil
}

func int16At(b []byte) int16 { return int16(binary.BigEndian.Uint16(b)) }
func int32At(b []byte) int32 { return int32(binary.BigEndian.Uint32(b)) }

// skipTags removes the tagged fields of a header from the start of b.
func skipTags(b []byte) (rest []byte, ok bool) {
	next := func() uint64 {
		v, n := binary.Uvarint(b)
		ok, b = ok && n > 0, b[max(n, 0):]
		return v
	}
	ok = true
	for count := next(); ok && count > 0; count-- {
		next()
		size := next()
		if size > uint64(len(b)) {
			return nil, false
		}
		b = b[size:]
	}
	return b, ok
}

func errMalformed(h header, cause error) error {
	return fmt.Errorf("malformed request: %s version %d: %w", h.key.Name(), h.version, cause)
}

// decode returns a request that aliases body.
func decode(h header, body []byte) (kmsg.Request, error) {
	r := h.key.Request()
	if r.SetVersion(h.version); r.IsFlexible() {
		var ok bool
		if body, ok = skipTags(body); !ok {
			return nil, errShortHeader
		}
	}
	if err := r.ReadFrom(body); err != nil {
		return nil, errMalformed(h, err)
	}
	if r.IsFlexible() && len(body) > maxLoginRequest && !trimDecoded(reflect.ValueOf(r)) {
		return nil, errMalformed(h, errLongString)
	}
	return r, nil
}

// maxString is Kafka's limit. A flexible version can encode a longer string, but other versions could not return it.
const maxString = math.MaxInt16

var errLongString = fmt.Errorf("a string exceeds %d bytes", maxString)

// trimDecoded frees the unknown tagged fields in v, which is a request or a part of one. It returns false if a
// string is too long.
func trimDecoded(v reflect.Value) (ok bool) {
	ok = true
	switch v.Kind() {
	case reflect.String:
		return v.Len() <= maxString
	case reflect.Pointer:
		return trimDecoded(v.Elem())
	case reflect.Slice:
		for i := 0; ok && v.Type().Elem().Kind() != reflect.Uint8 && i < v.Len(); i++ {
			ok = trimDecoded(v.Index(i))
		}
	case reflect.Struct:
		switch part := v.Addr().Interface().(type) {
		case *kmsg.Tags:
			*part = kmsg.Tags{}
		case *kmsg.FetchRequestTopic: // reflection would slow down a consumer of many partitions
			for i := range part.Partitions {
				part.Partitions[i].UnknownTags = kmsg.Tags{}
			}
			part.UnknownTags, ok = kmsg.Tags{}, len(part.Topic) <= maxString
		default:
			for i := 0; ok && i < v.NumField(); i++ {
				ok = trimDecoded(v.Field(i))
			}
		}
	}
	return ok
}

// kmsg checks the length of an array only against the number of bytes that follow, so a request can
// decode to many times its size. Larger requests therefore share a budget. A request takes its share
// only when it has arrived completely, so a slow client holds none.
const (
	decodeBudget    = 32 << 20
	decodeExpansion = 32 // the share of a request, as a multiple of its size
	// peakExpansion applies until decode has freed the tagged fields, for each of which kmsg may allocate a map.
	peakExpansion = 4 * decodeExpansion
)

// reserveDecoding stalls until the node may decode a request. The caller passes the result to
// Server.decoded with a negative sign when it no longer needs the request.
func (c *conn) reserveDecoding(size int) (share int64, err error) {
	if size <= maxLoginRequest {
		return 0, nil
	}
	err = c.base.Poll(budgetPollInterval, func() bool {
		for share == 0 {
			used := c.srv.decoded.Load()
			if used >= decodeBudget {
				return true
			}
			if c.srv.decoded.CompareAndSwap(used, used+int64(size)*peakExpansion) {
				share = int64(size) * peakExpansion
			}
		}
		return false
	})
	return share, err
}

// handleRequest handles one request. An error closes the connection.
func (c *conn) handleRequest(request []byte) error {
	if c.login.stage == awaitsRawToken {
		return c.authenticateRaw(request)
	}
	h, clientID, body, err := parseHeader(request)
	if err != nil {
		return err
	}
	if c.login.stage == needsSASL {
		return c.demandSASL(h, body)
	}
	c.noteClientID(clientID)
	c.caughtUp, c.catchUpErr = false, nil
	c.srv.counters.CountRequest(h.key.Name())
	a, ok := c.srv.apis[h.key]
	supported := ok && h.version >= a.min && h.version <= a.max
	if supported && h.key == kmsg.Produce {
		return c.produce(h, body)
	}
	if err := c.awaitProduced(0); err != nil {
		return err
	}
	if !supported {
		return c.refuseUnsupported(h)
	}
	share, err := c.reserveDecoding(len(body))
	defer func() { c.srv.decoded.Add(-share) }()
	if err != nil {
		return err
	}
	r, err := decode(h, bytes.Clone(body))
	if err != nil {
		return err
	}
	c.dropRequest()
	if peak := share; peak > 0 {
		share = int64(len(body)) * decodeExpansion
		c.srv.decoded.Add(share - peak)
	}
	await := c.base.AwaitOperation
	// A client decides how long these requests wait, so they must not keep others from the budget, or delay Settle.
	if h.key == kmsg.Fetch || h.key == kmsg.JoinGroup || h.key == kmsg.SyncGroup {
		c.srv.decoded.Add(-share)
		share, await = 0, c.base.AwaitEvent
	}
	var resp kmsg.Response
	if err := await(c.base.Go(func() { resp = a.handle(c, r) })); err != nil {
		return err
	}
	c.respond(h, resp)
	return c.afterResponse()
}

// respond sends a response, which the reader's next flush writes.
func (c *conn) respond(h header, resp kmsg.Response) {
	s := c.out.Lock()
	if fetched, ok := resp.(*fetchResponse); ok { // fetch has counted its errors
		fetched.writeTo(s, h)
	} else {
		c.srv.countErrors(h.key, reflect.ValueOf(resp))
		s.Extend(appendResponse(s.Bytes(), h, resp))
	}
	c.out.UnlockBuffered()
}

// appendResponse appends resp with its size and header.
func appendResponse(dst []byte, h header, resp kmsg.Response) []byte {
	start := len(dst)
	dst = binary.BigEndian.AppendUint32(append(dst, 0, 0, 0, 0), uint32(h.correlation))
	if resp.SetVersion(h.version); resp.IsFlexible() && h.key != kmsg.ApiVersions {
		dst = append(dst, 0) // no tagged fields
	}
	dst = resp.AppendTo(dst)
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

// refuseUnsupported responds with UNSUPPORTED_VERSION. If the response has no field for an error of the
// whole request, it closes the connection, as Kafka does.
func (c *conn) refuseUnsupported(h header) error {
	if h.key == kmsg.ApiVersions { // every client can read version 0
		resp := c.apiVersions(&kmsg.ApiVersionsRequest{})
		resp.ErrorCode, h.version = codeUnsupportedVersion, 0
		c.respond(h, resp)
		return nil
	}
	refusal := fmt.Errorf("unsupported request: %s (API key %d) version %d", h.key.Name(), h.key, h.version)
	if resp := h.key.Response(); resp != nil && h.version >= 0 && h.version <= resp.MaxVersion() {
		resp.SetVersion(h.version)
		success := resp.AppendTo(nil)
		if field := reflect.ValueOf(resp).Elem().FieldByName("ErrorCode"); field.IsValid() {
			field.SetInt(int64(codeUnsupportedVersion))
		}
		if !bytes.Equal(resp.AppendTo(nil), success) && c.requests.unread == 0 {
			c.warnOnce("request refused", "err", refusal)
			c.respond(h, resp)
			return nil
		}
	}
	c.srv.countError(h.key, codeUnsupportedVersion)
	return refusal
}
