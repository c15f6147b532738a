package message

import "errors"

// Property flags, highest bit first (spec: 4.2.6.1).
const (
	FlagContentType     = 1 << 15
	FlagContentEncoding = 1 << 14
	FlagHeaders         = 1 << 13
	FlagDeliveryMode    = 1 << 12
	FlagPriority        = 1 << 11
	FlagCorrelationID   = 1 << 10
	FlagReplyTo         = 1 << 9
	FlagExpiration      = 1 << 8
	FlagMessageID       = 1 << 7
	FlagTimestamp       = 1 << 6
	FlagType            = 1 << 5
	FlagUserID          = 1 << 4
	FlagAppID           = 1 << 3
	FlagClusterID       = 1 << 2
)

// PropertyView holds the properties that the broker itself uses. The slices
// point into the encoded properties and are nil for absent ones.
type PropertyView struct {
	Flags                                                 uint16 // the properties that are present
	DeliveryMode, Priority                                uint8
	CorrelationID, ReplyTo, Expiration, MessageID, UserID []byte
	Headers                                               []byte // the encoded table without its length
}

// propertiesError returns the reply to properties that failed to decode because of cause. RabbitMQ
// sends the same code without a text.
func propertiesError(cause error) error {
	if errors.Is(cause, ErrTooDeep) {
		return ErrTooDeep
	}
	return &Error{Code: InternalError, Text: "the properties of a message do not decode", Connection: true}
}

// ScanProperties validates encoded properties and returns those that the broker uses. It validates
// everything, including nested headers, because no later check protects the consumers. The error is
// an *Error with code 541, or ErrTooDeep. The two lowest flag bits are ignored.
func ScanProperties(props []byte) (v PropertyView, err error) {
	err = v.Scan(props)
	return v, err
}

// Scan is like ScanProperties, but fills in v, which must be zero.
func (v *PropertyView) Scan(props []byte) error {
	d := Decoder{b: props}
	v.Flags = d.Uint16()
	if v.Flags&^(FlagDeliveryMode|FlagPriority) == 0 { // most messages; 2 ns faster than scan
		if v.Flags&FlagDeliveryMode != 0 {
			v.DeliveryMode = d.Uint8()
		}
		if v.Flags&FlagPriority != 0 {
			v.Priority = d.Uint8()
		}
	} else {
		v.scan(&d)
	}
	if d.err != nil || len(d.b) > 0 {
		return propertiesError(d.err)
	}
	return nil
}

func (v *PropertyView) scan(d *Decoder) {
	v.shortstr(d, FlagContentType)
	v.shortstr(d, FlagContentEncoding)
	if v.Flags&FlagHeaders != 0 {
		v.Headers = d.longstrView()
		if !validFields(v.Headers, 0) {
			_, err := ParseFields(v.Headers)
			d.fail(err)
		}
	}
	if v.Flags&FlagDeliveryMode != 0 {
		v.DeliveryMode = d.Uint8()
	}
	if v.Flags&FlagPriority != 0 {
		v.Priority = d.Uint8()
	}
	v.CorrelationID = v.shortstr(d, FlagCorrelationID)
	v.ReplyTo = v.shortstr(d, FlagReplyTo)
	v.Expiration = v.shortstr(d, FlagExpiration)
	v.MessageID = v.shortstr(d, FlagMessageID)
	if v.Flags&FlagTimestamp != 0 {
		d.Uint64()
	}
	v.shortstr(d, FlagType)
	v.UserID = v.shortstr(d, FlagUserID)
	v.shortstr(d, FlagAppID)
	v.shortstr(d, FlagClusterID)
}

// shortstr reads the short string property for flag, if it is present.
func (v *PropertyView) shortstr(d *Decoder, flag uint16) []byte {
	if v.Flags&flag == 0 {
		return nil
	}
	return d.shortstrView()
}

// Properties are the decoded properties of class basic. Flags indicates which of them are present.
type Properties struct {
	Flags                          uint16
	ContentType, ContentEncoding   string
	Headers                        Table
	DeliveryMode, Priority         uint8
	CorrelationID, ReplyTo         string
	Expiration, MessageID          string
	Timestamp                      Timestamp
	Type, UserID, AppID, ClusterID string
}

// Has reports whether the property for flag is present.
func (p *Properties) Has(flag uint16) bool { return p.Flags&flag != 0 }

// ParseProperties decodes the property flags and property list of a content header. The error is an
// *Error with code 541, or ErrTooDeep.
func ParseProperties(props []byte) (Properties, error) {
	d := Decoder{b: props}
	p := Properties{Flags: d.Uint16()}
	shortstr := func(flag uint16) string {
		if !p.Has(flag) {
			return ""
		}
		return string(d.shortstrView())
	}
	p.ContentType = shortstr(FlagContentType)
	p.ContentEncoding = shortstr(FlagContentEncoding)
	if p.Has(FlagHeaders) {
		p.Headers = d.Table()
	}
	if p.Has(FlagDeliveryMode) {
		p.DeliveryMode = d.Uint8()
	}
	if p.Has(FlagPriority) {
		p.Priority = d.Uint8()
	}
	p.CorrelationID = shortstr(FlagCorrelationID)
	p.ReplyTo = shortstr(FlagReplyTo)
	p.Expiration = shortstr(FlagExpiration)
	p.MessageID = shortstr(FlagMessageID)
	if p.Has(FlagTimestamp) {
		p.Timestamp = d.Timestamp()
	}
	p.Type = shortstr(FlagType)
	p.UserID = shortstr(FlagUserID)
	p.AppID = shortstr(FlagAppID)
	p.ClusterID = shortstr(FlagClusterID)
	if d.err != nil || d.valueErr != nil || len(d.b) > 0 {
		return p, propertiesError(d.valueErr)
	}
	return p, nil
}

// Append appends the property flags and property list, as they appear in a content header.
func (p *Properties) Append(dst []byte) []byte {
	dst = AppendUint16(dst, p.Flags&^3) // the two lowest bits do not stand for properties
	shortstr := func(flag uint16, value string) {
		if p.Has(flag) {
			dst = AppendShortString(dst, value)
		}
	}
	shortstr(FlagContentType, p.ContentType)
	shortstr(FlagContentEncoding, p.ContentEncoding)
	if p.Has(FlagHeaders) {
		dst = AppendTable(dst, p.Headers)
	}
	if p.Has(FlagDeliveryMode) {
		dst = append(dst, p.DeliveryMode)
	}
	if p.Has(FlagPriority) {
		dst = append(dst, p.Priority)
	}
	shortstr(FlagCorrelationID, p.CorrelationID)
	shortstr(FlagReplyTo, p.ReplyTo)
	shortstr(FlagExpiration, p.Expiration)
	shortstr(FlagMessageID, p.MessageID)
	if p.Has(FlagTimestamp) {
		dst = AppendTimestamp(dst, p.Timestamp)
	}
	shortstr(FlagType, p.Type)
	shortstr(FlagUserID, p.UserID)
	shortstr(FlagAppID, p.AppID)
	shortstr(FlagClusterID, p.ClusterID)
	return dst
}

// StringProperty is a property of type string.
type StringProperty struct {
	Name  string // as in the HTTP API and in shovel parameters
	Flag  uint16
	Field func(p *Properties) *string
}

// StringProperties lists the properties of type string. It must not be modified.
var StringProperties = []StringProperty{
	{"content_type", FlagContentType, func(p *Properties) *string { return &p.ContentType }},
	{"content_encoding", FlagContentEncoding, func(p *Properties) *string { return &p.ContentEncoding }},
	{"correlation_id", FlagCorrelationID, func(p *Properties) *string { return &p.CorrelationID }},
	{"reply_to", FlagReplyTo, func(p *Properties) *string { return &p.ReplyTo }},
	{"expiration", FlagExpiration, func(p *Properties) *string { return &p.Expiration }},
	{"message_id", FlagMessageID, func(p *Properties) *string { return &p.MessageID }},
	{"type", FlagType, func(p *Properties) *string { return &p.Type }},
	{"user_id", FlagUserID, func(p *Properties) *string { return &p.UserID }},
	{"app_id", FlagAppID, func(p *Properties) *string { return &p.AppID }},
	{"cluster_id", FlagClusterID, func(p *Properties) *string { return &p.ClusterID }},
}
