package wire

import (
	"reflect"
	"strings"
	"testing"

	m "github.com/leveretmq/leveret/internal/testkit/mqtttest"
)

// prefix precedes each packet in the tests, because the encoders append to a buffer that holds other packets.
func prefix() []byte { return []byte{0xD0, 0} }

// decoded returns the packet that follows the prefix, which must be valid for a server.
func decoded(t *testing.T, b []byte, v Version) m.Packet {
	t.Helper()
	p, err := m.Decode(b[len(prefix()):], m.Version(v))
	if err == nil {
		err = m.CheckFromServer(p, m.Version(v))
	}
	if err != nil || string(b[:2]) != string(prefix()) {
		t.Fatalf("% .40X: %v", b, err)
	}
	return p
}

func wantEncoded(t *testing.T, b []byte, v Version, want m.Packet) {
	t.Helper()
	if got := decoded(t, b, v); !reflect.DeepEqual(got, want) {
		t.Errorf("%v: got %v, want %v", v, got, want)
	}
}

func TestAppendConnack(t *testing.T) {
	id := strings.Repeat("i", 200) // both lengths need two bytes
	c := &Connack{SessionPresent: true, Reason: "why", AssignedClientID: id, HasSessionExpiry: true, ReceiveMaximum: 1,
		TopicAliasMaximum: 2, MaxPacketSize: 3}
	wantEncoded(t, AppendConnack(prefix(), V31, c), V31, m.Packet{Type: m.Connack})
	wantEncoded(t, AppendConnack(prefix(), V311, c), V311, m.Packet{Type: m.Connack, SessionPresent: true})
	wantEncoded(t, AppendConnack(prefix(), V5, c), V5, m.Packet{Type: m.Connack, SessionPresent: true,
		Properties: m.Properties{m.Int(m.SessionExpiry, 0), m.Int(m.ReceiveMaximum, 1), m.Int(m.TopicAliasMaximum, 2),
			m.Int(m.MaxPacketSize, 3), m.Text(m.AssignedClientID, id), m.Text(m.ReasonString, "why")}})

	for code, old := range map[Code]byte{UnsupportedProtocolVersion: 1, ClientIDNotValid: 2, ServerUnavailable: 3,
		UnspecifiedError: 3, BadUserNameOrPassword: 4, NotAuthorized: 5, QuotaExceeded: 5} {
		c := &Connack{SessionPresent: true, Code: code}
		wantEncoded(t, AppendConnack(prefix(), V311, c), V311, m.Packet{Type: m.Connack, Code: old})
		wantEncoded(t, AppendConnack(prefix(), V5, c), V5, m.Packet{Type: m.Connack, Code: byte(code)})
	}
	if b := AppendConnack(nil, V311, &Connack{Code: MalformedPacket}); b != nil {
		t.Errorf("a malformed CONNECT of 3.1.1 is answered with % X", b)
	}
}

func TestAppendAcknowledgements(t *testing.T) {
	codes := []Code{GrantedQoS2, NotAuthorized, ServerUnavailable}
	wantEncoded(t, AppendAck(prefix(), V311, TypePubrel, 258, PacketIDNotFound), V311,
		m.Packet{Type: m.Pubrel, ID: 258})
	wantEncoded(t, AppendAck(prefix(), V5, TypePuback, 258, Success), V5, m.Packet{Type: m.Puback, ID: 258})
	wantEncoded(t, AppendAck(prefix(), V5, TypePubrec, 258, NotAuthorized), V5,
		m.Packet{Type: m.Pubrec, ID: 258, Code: 0x87})
	wantEncoded(t, AppendSuback(prefix(), V311, 258, codes), V311,
		m.Packet{Type: m.Suback, ID: 258, Codes: []byte{2, 0x80, 0x80}})
	wantEncoded(t, AppendSuback(prefix(), V5, 258, codes), V5,
		m.Packet{Type: m.Suback, ID: 258, Codes: []byte{2, 0x87, 0x80}})
	wantEncoded(t, AppendUnsuback(prefix(), V311, 258, codes), V311, m.Packet{Type: m.Unsuback, ID: 258})
	wantEncoded(t, AppendUnsuback(prefix(), V5, 258, make([]Code, 200)), V5,
		m.Packet{Type: m.Unsuback, ID: 258, Codes: make([]byte, 200)})
	wantEncoded(t, AppendPingresp(prefix()), V5, m.Packet{Type: m.Pingresp})
}

// The front end passes on the code of any error, and strict clients fail on a code that the packet does not have.
func TestEveryFailureCodeYieldsValidPackets(t *testing.T) {
	for code := UnspecifiedError; code <= WildcardSubscriptionsNotSupported; code++ {
		for _, b := range [][]byte{AppendConnack(prefix(), V5, &Connack{Code: code}),
			AppendDisconnect(prefix(), code, ""), AppendSuback(prefix(), V5, 1, []Code{code}),
			AppendUnsuback(prefix(), V5, 1, []Code{code}), AppendAck(prefix(), V5, TypePuback, 1, code),
			AppendAck(prefix(), V5, TypePubrec, 1, code)} {
			if p := decoded(t, b, V5); !Code(append(p.Codes, p.Code)[0]).Failed() {
				t.Errorf("%v becomes %v", code, p)
			}
		}
	}
}

func TestReasonStringIsAlwaysValid(t *testing.T) {
	filler := strings.Repeat("x", MaxReason-1)
	for reason, want := range map[string]string{"queue \xFF\x00": "queue ??", filler + "üü": filler + "?"} {
		wantEncoded(t, AppendDisconnect(prefix(), SessionTakenOver, reason), V5,
			m.Packet{Type: m.Disconnect, Code: 0x8E, Properties: m.Properties{m.Text(m.ReasonString, want)}})
	}
}
