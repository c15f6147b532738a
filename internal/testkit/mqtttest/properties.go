package mqtttest

import "fmt"

// PropertyID identifies a property of 5.0.
type PropertyID byte

// The properties.
const (
	PayloadFormat           PropertyID = 0x01
	MessageExpiry           PropertyID = 0x02
	ContentType             PropertyID = 0x03
	ResponseTopic           PropertyID = 0x08
	CorrelationData         PropertyID = 0x09
	SubscriptionID          PropertyID = 0x0B
	SessionExpiry           PropertyID = 0x11
	AssignedClientID        PropertyID = 0x12
	ServerKeepAlive         PropertyID = 0x13
	AuthMethod              PropertyID = 0x15
	AuthData                PropertyID = 0x16
	RequestProblemInfo      PropertyID = 0x17
	WillDelay               PropertyID = 0x18
	RequestResponseInfo     PropertyID = 0x19
	ResponseInfo            PropertyID = 0x1A
	ServerReference         PropertyID = 0x1C
	ReasonString            PropertyID = 0x1F
	ReceiveMaximum          PropertyID = 0x21
	TopicAliasMaximum       PropertyID = 0x22
	TopicAlias              PropertyID = 0x23
	MaximumQoS              PropertyID = 0x24
	RetainAvailable         PropertyID = 0x25
	UserProperty            PropertyID = 0x26
	MaxPacketSize           PropertyID = 0x27
	WildcardsAvailable      PropertyID = 0x28
	SubscriptionIDAvailable PropertyID = 0x29
	SharedAvailable         PropertyID = 0x2A
)

type encoding int

const (
	unknown encoding = iota
	oneByte
	twoBytes
	fourBytes
	variable
	text
	binaryData
	pair
)

func (id PropertyID) encoding() encoding {
	switch id {
	case PayloadFormat, RequestProblemInfo, RequestResponseInfo, MaximumQoS, RetainAvailable, WildcardsAvailable,
		SubscriptionIDAvailable, SharedAvailable:
		return oneByte
	case ServerKeepAlive, ReceiveMaximum, TopicAliasMaximum, TopicAlias:
		return twoBytes
	case MessageExpiry, SessionExpiry, WillDelay, MaxPacketSize:
		return fourBytes
	case SubscriptionID:
		return variable
	case ContentType, ResponseTopic, AssignedClientID, AuthMethod, ResponseInfo, ServerReference, ReasonString:
		return text
	case CorrelationData, AuthData:
		return binaryData
	case UserProperty:
		return pair
	}
	return unknown
}

// Property is one property. Make one with Int, Text or User.
type Property struct {
	ID         PropertyID
	Int        uint32
	Name, Text string // Name is that of a user property; Text also holds binary data
}

// Int returns a property whose value is a number.
func Int(id PropertyID, n uint32) Property { return Property{ID: id, Int: n} }

// Text returns a property whose value is a string or binary data.
func Text(id PropertyID, s string) Property { return Property{ID: id, Text: s} }

// User returns a user property.
func User(name, value string) Property { return Property{ID: UserProperty, Name: name, Text: value} }

// String describes the property for a test failure.
func (p Property) String() string {
	switch p.ID.encoding() {
	case pair:
		return fmt.Sprintf("%q=%.60q", p.Name, p.Text)
	case text, binaryData:
		return fmt.Sprintf("0x%02X=%.200q", byte(p.ID), p.Text)
	}
	return fmt.Sprintf("0x%02X=%d", byte(p.ID), p.Int)
}

// Properties are the properties of a packet, in the order in which they are sent.
type Properties []Property

// All returns the properties that have the identifier id.
func (ps Properties) All(id PropertyID) Properties {
	var all Properties
	for _, p := range ps {
		if p.ID == id {
			all = append(all, p)
		}
	}
	return all
}

// Has reports whether a property has the identifier id.
func (ps Properties) Has(id PropertyID) bool { return ps.All(id) != nil }

// Get returns the first property that has the identifier id, or the zero Property.
func (ps Properties) Get(id PropertyID) Property {
	if all := ps.All(id); all != nil {
		return all[0]
	}
	return Property{}
}
