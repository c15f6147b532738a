package wire

import "fmt"

// Code is a reason code of MQTT 5.0. Codes from 0x80 report a failure. The encoders translate them for earlier
// versions.
type Code byte

// The reason codes. Success also means "normal disconnection" and "granted QoS 0".
const (
	Success                           Code = 0x00
	GrantedQoS1                       Code = 0x01
	GrantedQoS2                       Code = 0x02
	DisconnectWithWill                Code = 0x04
	NoMatchingSubscribers             Code = 0x10
	NoSubscriptionExisted             Code = 0x11
	ContinueAuthentication            Code = 0x18
	ReAuthenticate                    Code = 0x19
	UnspecifiedError                  Code = 0x80
	MalformedPacket                   Code = 0x81
	ProtocolError                     Code = 0x82
	ImplementationSpecificError       Code = 0x83
	UnsupportedProtocolVersion        Code = 0x84
	ClientIDNotValid                  Code = 0x85
	BadUserNameOrPassword             Code = 0x86
	NotAuthorized                     Code = 0x87
	ServerUnavailable                 Code = 0x88
	ServerBusy                        Code = 0x89
	Banned                            Code = 0x8A
	ServerShuttingDown                Code = 0x8B
	BadAuthenticationMethod           Code = 0x8C
	KeepAliveTimeout                  Code = 0x8D
	SessionTakenOver                  Code = 0x8E
	TopicFilterInvalid                Code = 0x8F
	TopicNameInvalid                  Code = 0x90
	PacketIDInUse                     Code = 0x91
	PacketIDNotFound                  Code = 0x92
	ReceiveMaximumExceeded            Code = 0x93
	TopicAliasInvalid                 Code = 0x94
	PacketTooLarge                    Code = 0x95
	MessageRateTooHigh                Code = 0x96
	QuotaExceeded                     Code = 0x97
	AdministrativeAction              Code = 0x98
	PayloadFormatInvalid              Code = 0x99
	RetainNotSupported                Code = 0x9A
	QoSNotSupported                   Code = 0x9B
	UseAnotherServer                  Code = 0x9C
	ServerMoved                       Code = 0x9D
	SharedSubscriptionsNotSupported   Code = 0x9E
	ConnectionRateExceeded            Code = 0x9F
	MaximumConnectTime                Code = 0xA0
	SubscriptionIDsNotSupported       Code = 0xA1
	WildcardSubscriptionsNotSupported Code = 0xA2
)

var codeNames = [...]string{
	Success:                           "success",
	GrantedQoS1:                       "granted QoS 1",
	GrantedQoS2:                       "granted QoS 2",
	DisconnectWithWill:                "disconnect with will message",
	NoMatchingSubscribers:             "no matching subscribers",
	NoSubscriptionExisted:             "no subscription existed",
	ContinueAuthentication:            "continue authentication",
	ReAuthenticate:                    "re-authenticate",
	UnspecifiedError:                  "unspecified error",
	MalformedPacket:                   "malformed packet",
	ProtocolError:                     "protocol error",
	ImplementationSpecificError:       "implementation specific error",
	UnsupportedProtocolVersion:        "unsupported protocol version",
	ClientIDNotValid:                  "client identifier not valid",
	BadUserNameOrPassword:             "bad user name or password",
	NotAuthorized:                     "not authorized",
	ServerUnavailable:                 "server unavailable",
	ServerBusy:                        "server busy",
	Banned:                            "banned",
	ServerShuttingDown:                "server shutting down",
	BadAuthenticationMethod:           "bad authentication method",
	KeepAliveTimeout:                  "keep alive timeout",
	SessionTakenOver:                  "session taken over",
	TopicFilterInvalid:                "topic filter invalid",
	TopicNameInvalid:                  "topic name invalid",
	PacketIDInUse:                     "packet identifier in use",
	PacketIDNotFound:                  "packet identifier not found",
	ReceiveMaximumExceeded:            "receive maximum exceeded",
	TopicAliasInvalid:                 "topic alias invalid",
	PacketTooLarge:                    "packet too large",
	MessageRateTooHigh:                "message rate too high",
	QuotaExceeded:                     "quota exceeded",
	AdministrativeAction:              "administrative action",
	PayloadFormatInvalid:              "payload format invalid",
	RetainNotSupported:                "retain not supported",
	QoSNotSupported:                   "QoS not supported",
	UseAnotherServer:                  "use another server",
	ServerMoved:                       "server moved",
	SharedSubscriptionsNotSupported:   "shared subscriptions not supported",
	ConnectionRateExceeded:            "connection rate exceeded",
	MaximumConnectTime:                "maximum connect time",
	SubscriptionIDsNotSupported:       "subscription identifiers not supported",
	WildcardSubscriptionsNotSupported: "wildcard subscriptions not supported",
}

// String returns the name of the code, or its number if the specification does not define it.
func (c Code) String() string {
	if int(c) < len(codeNames) && codeNames[c] != "" {
		return codeNames[c]
	}
	return fmt.Sprintf("reason code 0x%02X", byte(c))
}

// Failed reports whether the code reports a failure.
func (c Code) Failed() bool { return c >= UnspecifiedError }

// Error is a failure with the reason code that tells a client about it.
type Error struct {
	Code Code
	Text string
}

// Error returns the name of the code and the text.
func (e *Error) Error() string { return e.Code.String() + ": " + e.Text }

// Errorf returns an Error with a formatted text.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}
