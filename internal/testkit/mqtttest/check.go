package mqtttest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// serverCodes lists, for each type that a server may send in 5.0, the reason codes that it may carry.
var serverCodes = map[Type][]byte{
	Connack: {0, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8A, 0x8C, 0x90, 0x95, 0x97, 0x99, 0x9A,
		0x9B, 0x9C, 0x9D, 0x9F},
	Publish:  {0},
	Puback:   {0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	Pubrec:   {0, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	Pubrel:   {0, 0x92},
	Pubcomp:  {0, 0x92},
	Suback:   {0, 1, 2, 0x80, 0x83, 0x87, 0x8F, 0x91, 0x97, 0x9E, 0xA1, 0xA2},
	Unsuback: {0, 0x11, 0x80, 0x83, 0x87, 0x8F, 0x91},
	Pingresp: {0},
	Disconnect: {0, 0x80, 0x81, 0x82, 0x83, 0x87, 0x89, 0x8B, 0x8C, 0x8D, 0x8E, 0x8F, 0x90, 0x93, 0x94, 0x95, 0x96,
		0x97, 0x98, 0x99, 0x9A, 0x9B, 0x9C, 0x9D, 0x9E, 0x9F, 0xA0, 0xA1, 0xA2},
	Auth: {0, 0x18},
}

// serverCodes3 is serverCodes for 3.1 and 3.1.1.
var serverCodes3 = map[Type][]byte{Connack: {0, 1, 2, 3, 4, 5}, Publish: {0}, Puback: {0}, Pubrec: {0}, Pubrel: {0},
	Pubcomp: {0}, Suback: {0, 1, 2, 0x80}, Unsuback: {0}, Pingresp: {0}}

// serverProperties lists the properties that a server may send, besides user properties and the reason string.
var serverProperties = map[Type][]PropertyID{
	Connack: {SessionExpiry, AssignedClientID, ServerKeepAlive, AuthMethod, AuthData, ResponseInfo, ServerReference,
		ReceiveMaximum, TopicAliasMaximum, MaximumQoS, RetainAvailable, MaxPacketSize, WildcardsAvailable,
		SubscriptionIDAvailable, SharedAvailable},
	Publish:    {PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData, SubscriptionID, TopicAlias},
	Disconnect: {ServerReference},
	Auth:       {AuthMethod, AuthData},
}

// CheckFromServer checks the rules that a packet from a server must meet whatever came before it.
func CheckFromServer(p Packet, v Version) error {
	allowed := serverCodes[p.Type]
	if v != V5 {
		allowed = serverCodes3[p.Type]
	}
	for _, code := range append([]byte{p.Code}, p.Codes...) {
		if !slices.Contains(allowed, code) {
			return fmt.Errorf("a server must not send %v with code 0x%02X in MQTT %v", p.Type, code, v)
		}
	}
	switch {
	case p.SessionPresent && (p.Code != 0 || v == V31):
		return errors.New("session present is set in a refusal or in MQTT 3.1")
	case p.ID == 0 && (p.QoS > 0 || p.Type >= Puback && p.Type <= Unsuback):
		return errors.New("the packet identifier is 0")
	case p.QoS == 3 || p.QoS == 0 && p.Dup:
		return errors.New("the flags are invalid")
	case strings.ContainsAny(p.Topic+p.Properties.Get(ResponseTopic).Text, "+#"):
		return errors.New("the topic name or the response topic contains a wildcard")
	case p.Type == Publish && p.Topic == "" && !p.Properties.Has(TopicAlias):
		return errors.New("the topic name is empty")
	}
	return checkProperties(p)
}

func checkProperties(p Packet) error {
	for _, property := range p.Properties {
		switch id := property.ID; {
		case id == UserProperty:
		case !slices.Contains(serverProperties[p.Type], id) && (id != ReasonString || p.Type == Publish):
			return fmt.Errorf("property %v is not allowed", property)
		case id != SubscriptionID && len(p.Properties.All(id)) > 1:
			return fmt.Errorf("property %v is repeated", property)
		case id.encoding() == oneByte && property.Int > 1,
			property.Int == 0 && slices.Contains(neverZero, id):
			return fmt.Errorf("property %v is out of range", property)
		}
	}
	return nil
}

var neverZero = []PropertyID{SubscriptionID, TopicAlias, ReceiveMaximum, MaxPacketSize}
