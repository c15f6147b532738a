package broker

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/codec"
	"github.com/leveretmq/leveret/internal/message"
	"github.com/leveretmq/leveret/queue"
	"github.com/leveretmq/leveret/queue/history"
)

// checkProperties checks user-id and expiration as RabbitMQ does. It returns the expiration in
// milliseconds, or -1 if there is none.
func (s *Session) checkProperties(v *message.PropertyView) (ttl int64, err error) {
	if v.Flags&message.FlagUserID != 0 && string(v.UserID) != s.opt.User.Name() && !s.opt.User.HasTag("impersonator") {
		return 0, message.Errorf(message.PreconditionFailed,
			"user_id property set to '%s' but authenticated user was '%s'",
			v.UserID, s.opt.User.Name())
	}
	if v.Flags&message.FlagExpiration == 0 {
		return -1, nil
	}
	return parseExpiration(string(v.Expiration))
}

// checkDeliveryMode checks the delivery mode, which RabbitMQ does after it has read CC and BCC.
// Versions after 3.10 accept any mode, and treat only 2 as persistent.
func (l *Compat) checkDeliveryMode(v *message.PropertyView) error {
	if v.Flags&message.FlagDeliveryMode != 0 && v.DeliveryMode != 1 && v.DeliveryMode != 2 && l.strictDeliveryMode {
		return message.Errorf(message.PreconditionFailed, "invalid message: {delivery_mode_unknown,%d}", v.DeliveryMode)
	}
	return nil
}

// maxTTLMillis is ten years, which is RabbitMQ's limit for TTLs.
const maxTTLMillis = 315360000000

// parseExpiration parses the expiration property. Errors use RabbitMQ's wording.
func parseExpiration(s string) (int64, error) {
	bad := func(why string) (int64, error) {
		return 0, message.Errorf(message.PreconditionFailed, "invalid expiration '%s': %s", s, why)
	}
	end := 0
	for end < len(s) && (s[end] >= '0' && s[end] <= '9' || end == 0 && (s[0] == '-' || s[0] == '+')) {
		end++
	}
	digits := s[:end]
	if strings.Trim(digits, "+-") == "" {
		return bad("no_integer")
	}
	if end < len(s) {
		return bad("{leftover_string," + stringTerm(s[end:]) + "}")
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	switch {
	case err != nil && s[0] != '-', n > maxTTLMillis:
		return bad(fmt.Sprintf("{value_too_large,%s}", strings.TrimPrefix(digits, "+")))
	case n < 0 || err != nil:
		return bad(fmt.Sprintf("{value_negative,%s}", digits))
	}
	return n, nil
}

// stringTerm formats s as an Erlang string, which is a list of numbers if s has unprintable
// characters.
func stringTerm(s string) string {
	term := strings.TrimSuffix(strings.TrimPrefix(message.Term(s), "<<"), ">>")
	if strings.HasPrefix(term, `"`) {
		return term
	}
	return "[" + term + "]"
}

// ccKeys holds the additional routing keys of a message.
type ccKeys struct {
	keys            []string // the CC keys, followed by the BCC keys
	bccKeys         []string
	hasBCC          bool // there is a BCC header, which must be removed
	hasDeathHeaders bool // the publisher has set x-death or a related header
	hasOutcome      bool // it has set x-outcome
}

// parseCC reads the CC and BCC headers of RabbitMQ's sender-selected distribution.
func parseCC(headers []byte) (cc ccKeys, err error) {
	if len(headers) == 0 {
		return cc, nil
	}
	scanErr := message.ScanTable(headers, func(name []byte, typ byte, value []byte) bool {
		isBCC := string(name) == "BCC"
		if !isBCC && string(name) != "CC" {
			cc.hasDeathHeaders = cc.hasDeathHeaders || isDeathHeader(string(name))
			cc.hasOutcome = cc.hasOutcome || string(name) == history.Header
			return true
		}
		to := &cc.keys
		if isBCC {
			to, cc.hasBCC = &cc.bccKeys, true
		}
		if bad := readKeys(to, string(name), typ, value); bad != nil && (err == nil || !isBCC) {
			err = bad // as in RabbitMQ, an invalid CC is reported before an invalid BCC
		}
		return err == nil || isBCC
	})
	if err == nil && scanErr != nil {
		err = &message.Error{Code: message.InternalError, Text: "cannot decode the message headers",
			Cause: scanErr, Connection: true}
	}
	cc.keys = append(cc.keys, cc.bccKeys...)
	return cc, err
}

// readKeys appends the routing keys in a header's value.
func readKeys(to *[]string, name string, typ byte, value []byte) error {
	t, err := message.ParseFields(append([]byte{1, 'k', typ}, value...))
	if err != nil {
		return &message.Error{Code: message.InternalError, Text: "cannot decode the " + name + " header",
			Cause: err, Connection: true}
	}
	list, ok := t[0].Value.(message.Array)
	if !ok {
		return message.Errorf(message.PreconditionFailed, "invalid message: {unacceptable_type_in_header,%q,%s}",
			name, message.TypeName(t[0].Value))
	}
	for _, v := range list {
		if key, ok := v.(string); ok {
			*to = append(*to, key)
		}
	}
	return nil
}

// distrustOutcome keeps a publisher from deciding about the tasks of a queue that it may not read. The message can
// reach a history stream later, as a dead letter for example, so its present route does not matter.
func (p *Publisher) distrustOutcome(props []byte, decided *Preauthorization) []byte {
	return editProperties(props, func(edited *message.Properties) {
		history.Distrust(edited.Headers, func(name string) bool {
			if allowed, known := decided.find(p.readRequest(name)); known {
				return allowed
			}
			return p.s.checkAccess(Read, "queue", name) == nil
		})
	})
}

// encodeHidden returns the value for the message's queue.Content.Hidden.
func (cc *ccKeys) encodeHidden(r *deathRules, passed []uint64) *string {
	h := hiddenData{keys: cc.bccKeys, passed: passed}
	if cc.hasDeathHeaders && r.dropsPublisherHeaders {
		h.flags = flagUntrustedDeaths
	} else {
		h.inheritsDeaths = cc.hasDeathHeaders
	}
	return h.encode()
}

// hiddenData is stored with a message for dead-lettering, and is never shown to consumers.
type hiddenData struct {
	keys   []string // the BCC keys, which also route the dead letter, as in RabbitMQ
	flags  byte
	passed []uint64 // the IDs of the deduplication exchanges that have routed the message, and may have its key
	// inheritsDeaths is set if the publisher has supplied x-death. Only the first ownDeaths entries of that header have
	// then been added or repeated since the publish.
	inheritsDeaths bool
	ownDeaths      uint32
}

const (
	// flagUntrustedDeaths means that the publisher set the death headers, so dead-lettering
	// discards them.
	flagUntrustedDeaths = 1 << iota
	// flagIgnoreCC means that the message is a dead letter that was routed by a dead-letter routing
	// key, so its CC header no longer routes it.
	flagIgnoreCC
)

// encode returns the stored form of h, or nil if h is empty.
func (h *hiddenData) encode() *string {
	if len(h.keys) == 0 && h.flags == 0 && len(h.passed) == 0 && !h.inheritsDeaths {
		return nil
	}
	b := appendKeys(nil, h.keys)
	if h.flags != 0 || len(h.passed) > 0 || h.inheritsDeaths {
		b = append(b, h.flags)
	}
	for _, id := range h.passed {
		b = binary.LittleEndian.AppendUint64(b, id)
	}
	if h.inheritsDeaths { // shorter than an ID, so that a node of data format 8 ignores it
		b = binary.LittleEndian.AppendUint32(b, h.ownDeaths)
	}
	s := string(b)
	return &s
}

func hiddenDataOf(c *queue.Content) (h hiddenData) {
	if c.Hidden == nil {
		return h
	}
	keys, rest, _ := parseKeys([]byte(*c.Hidden)) // written by encode, so it is valid
	if h.keys = keys; len(rest) > 0 {
		h.flags, rest = rest[0], rest[1:]
	}
	for ; len(rest) >= 8; rest = rest[8:] {
		h.passed = append(h.passed, binary.LittleEndian.Uint64(rest))
	}
	if h.inheritsDeaths = len(rest) >= 4; h.inheritsDeaths {
		h.ownDeaths = binary.LittleEndian.Uint32(rest)
	}
	return h
}

// appendKeys appends routing keys in the form in which they are stored with messages and delayed
// messages. Lengths are varints, because keys in headers may be longer than a short string.
func appendKeys(dst []byte, keys []string) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(keys)))
	for _, key := range keys {
		dst = codec.AppendBytes(dst, key)
	}
	return dst
}

// parseKeys reads what appendKeys wrote, and returns the remaining bytes.
func parseKeys(b []byte) (keys []string, rest []byte, ok bool) {
	r := codec.NewReader(b)
	for n := r.Uvarint(); n > 0 && !r.Failed(); n-- {
		keys = append(keys, string(r.Bytes()))
	}
	return keys, r.Rest(), !r.Failed()
}

// stripBCC returns the properties without the BCC header, which consumers must not see.
func (cc *ccKeys) stripBCC(props []byte) []byte {
	if !cc.hasBCC {
		return props
	}
	return editProperties(props, func(p *message.Properties) { p.Headers = withoutField(p.Headers, "BCC") })
}

func withoutField(t message.Table, name string) message.Table {
	out := message.Table{}
	for _, f := range t {
		if f.Name != name {
			out = append(out, f)
		}
	}
	return out
}

// editProperties applies edit to an encoded property list. It returns an undecodable list
// unchanged.
func editProperties(props []byte, edit func(*message.Properties)) []byte {
	p, err := message.ParseProperties(props)
	if err != nil {
		return props
	}
	edit(&p)
	return p.Append(nil)
}

// withReplyAddress replaces the reply-to value amq.rabbitmq.reply-to with the channel's direct
// reply-to name.
func (p *Publisher) withReplyAddress(props []byte, v *message.PropertyView) ([]byte, error) {
	if v.Flags&message.FlagReplyTo == 0 || !bytes.Equal(v.ReplyTo, []byte(replyQueue)) {
		return props, nil
	}
	if p.replyTo == "" {
		return nil, message.Errorf(message.PreconditionFailed, "fast reply consumer does not exist")
	}
	return editProperties(props, func(x *message.Properties) { x.ReplyTo = p.replyTo }), nil
}

// Interceptors selects RabbitMQ's incoming message interceptors, which change a message before it
// is routed.
type Interceptors struct {
	// Timestamp sets the timestamp property and the header timestamp_in_ms to the time of the publish.
	Timestamp Interceptor
	// RoutingNode sets the header x-routed-by to the name of the publisher's node.
	RoutingNode Interceptor
}

// Interceptor configures one message interceptor.
type Interceptor struct {
	Enabled   bool
	Overwrite bool // replace a value that the publisher has set
}

// intercept returns the properties after the interceptors have changed them, and their view.
func (b *Broker) intercept(props []byte) ([]byte, *message.PropertyView, error) {
	p, err := message.ParseProperties(props)
	if err != nil {
		return nil, nil, err
	}
	if i := b.opt.Rules.Interceptors.Timestamp; i.Enabled {
		now := b.Now()
		i.setHeader(&p, "timestamp_in_ms", now.UnixMilli())
		if i.Overwrite || !p.Has(message.FlagTimestamp) {
			p.Flags |= message.FlagTimestamp
			p.Timestamp = message.Timestamp(now.Unix())
		}
	}
	if i := b.opt.Rules.Interceptors.RoutingNode; i.Enabled {
		i.setHeader(&p, "x-routed-by", b.opt.NodeName)
	}
	props, view := p.Append(nil), new(message.PropertyView)
	return props, view, view.Scan(props)
}

func (i Interceptor) setHeader(p *message.Properties, name string, value any) {
	if _, has := p.Headers.Get(name); has && !i.Overwrite {
		return
	}
	// A table may repeat a name, and a publisher must not be able to keep a forged value that way.
	p.Headers = slices.DeleteFunc(p.Headers, func(f message.Field) bool { return f.Name == name })
	p.Headers = append(p.Headers, message.Field{Name: name, Value: value})
	p.Flags |= message.FlagHeaders
}
