package broker

import (
	"errors"
	"reflect"
	"testing"

	"github.com/leveretmq/leveret/broker/meta"
	"github.com/leveretmq/leveret/internal/message"
)

// viewOf encodes properties and scans them as a publish does.
func viewOf(t *testing.T, x message.Properties) (v message.PropertyView, props []byte) {
	t.Helper()
	props = x.Append(nil)
	v, err := message.ScanProperties(props)
	if err != nil {
		t.Fatal(err)
	}
	return v, props
}

func TestCheckedProperties(t *testing.T) {
	ann := &Session{opt: SessionOptions{User: &User{def: &meta.User{Name: "ann"}}}}
	proxy := &Session{opt: SessionOptions{User: &User{def: &meta.User{Name: "proxy", Tags: []string{"monitoring", "impersonator"}}}}}
	for _, k := range []struct {
		name string
		s    *Session
		p    message.Properties
		text string // "" means no error
	}{
		{"nothing", ann, message.Properties{}, ""},
		{"own name", ann, message.Properties{Flags: message.FlagUserID, UserID: "ann"}, ""},
		{"another's name", ann, message.Properties{Flags: message.FlagUserID, UserID: "bob"}, "user_id property set to 'bob' but authenticated user was 'ann'"},
		{"an empty name", ann, message.Properties{Flags: message.FlagUserID}, "user_id property set to '' but authenticated user was 'ann'"},
		{"an impersonator", proxy, message.Properties{Flags: message.FlagUserID, UserID: "bob"}, ""},
		{"transient", ann, message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 1}, ""},
		{"persistent", ann, message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 2}, ""},
		{"delivery mode 0", ann, message.Properties{Flags: message.FlagDeliveryMode}, "invalid message: {delivery_mode_unknown,0}"},
		{"delivery mode 3", ann, message.Properties{Flags: message.FlagDeliveryMode, DeliveryMode: 3}, "invalid message: {delivery_mode_unknown,3}"},
		{"expiration", ann, message.Properties{Flags: message.FlagExpiration, Expiration: "x"}, "invalid expiration 'x': no_integer"},
		{"the user comes first", ann, message.Properties{Flags: message.FlagUserID | message.FlagExpiration, UserID: "bob", Expiration: "x"},
			"user_id property set to 'bob' but authenticated user was 'ann'"},
	} {
		t.Run(k.name, func(t *testing.T) {
			v, _ := viewOf(t, k.p)
			_, err := k.s.checkProperties(&v)
			if err == nil {
				err = (&Compat{strictDeliveryMode: true}).checkDeliveryMode(&v)
			}
			if k.text == "" {
				if err != nil {
					t.Fatal(err)
				}
				return
			}
			expectAMQPError(t, err, message.PreconditionFailed, k.text)
		})
	}
}

// The error texts are RabbitMQ's, which expose the results of Erlang's integer parser.
func TestExpiration(t *testing.T) {
	for _, k := range []struct {
		in   string
		ms   int64
		text string // the end of the error text, after the value
	}{
		{"0", 0, ""},
		{"1", 1, ""},
		{"+5", 5, ""},
		{"007", 7, ""},
		{"-0", 0, ""},
		{"315360000000", 315360000000, ""},
		{"315360000001", 0, "{value_too_large,315360000001}"},
		{"+99999999999999999999", 0, "{value_too_large,99999999999999999999}"},
		{"-1", 0, "{value_negative,-1}"},
		{"-99999999999999999999", 0, "{value_negative,-99999999999999999999}"},
		{"", 0, "no_integer"},
		{"+", 0, "no_integer"},
		{"-", 0, "no_integer"},
		{"abc", 0, "no_integer"},
		{" 5", 0, "no_integer"},
		{"5ms", 0, `{leftover_string,"ms"}`},
		{"1.5", 0, `{leftover_string,".5"}`},
		{"5-", 0, `{leftover_string,"-"}`},
		{"0x10", 0, `{leftover_string,"x10"}`},
	} {
		t.Run(k.in, func(t *testing.T) {
			v, _ := viewOf(t, message.Properties{Flags: message.FlagExpiration, Expiration: k.in})
			ms, err := new(Session).checkProperties(&v)
			if k.text != "" {
				expectAMQPError(t, err, message.PreconditionFailed, "invalid expiration '"+k.in+"': "+k.text)
			} else if err != nil || ms != k.ms {
				t.Fatalf("%d ms, %v; want %d", ms, err, k.ms)
			}
		})
	}
	var none message.PropertyView
	if ms, err := new(Session).checkProperties(&none); ms != -1 || err != nil {
		t.Fatalf("without expiration: %d, %v", ms, err)
	}
}

// The keys in CC and BCC also route a message. Consumers see CC, and never BCC.
func TestCCAndBCC(t *testing.T) {
	other := message.Field{Name: "other", Value: int32(1)}
	cc := func(v any) message.Field { return message.Field{Name: "CC", Value: v} }
	bcc := func(v any) message.Field { return message.Field{Name: "BCC", Value: v} }
	for _, k := range []struct {
		name string
		in   message.Table
		keys []string
		left message.Table // the headers that remain
		text string        // the expected error
	}{
		{"neither", message.Table{other}, nil, message.Table{other}, ""},
		{"CC", message.Table{other, cc(message.Array{"a", "b"})}, []string{"a", "b"}, message.Table{other, cc(message.Array{"a", "b"})}, ""},
		{"BCC", message.Table{bcc(message.Array{"a"}), other}, []string{"a"}, message.Table{other}, ""},
		{"both, CC first", message.Table{bcc(message.Array{"b"}), cc(message.Array{"c"})}, []string{"c", "b"}, message.Table{cc(message.Array{"c"})}, ""},
		{"only BCC", message.Table{bcc(message.Array{"b"})}, []string{"b"}, message.Table{}, ""},
		{"empty lists", message.Table{cc(message.Array{}), bcc(message.Array{})}, nil, message.Table{cc(message.Array{})}, ""},
		{"values that are not strings are skipped", message.Table{cc(message.Array{int32(1), "a", nil, message.Table{other}})}, []string{"a"},
			message.Table{cc(message.Array{int32(1), "a", nil, message.Table{other}})}, ""},
		{"lower case is ignored", message.Table{{Name: "cc", Value: "a"}}, nil, message.Table{{Name: "cc", Value: "a"}}, ""},
		{"CC is a string", message.Table{cc("a")}, nil, nil, `invalid message: {unacceptable_type_in_header,"CC",longstr}`},
		{"CC is named first", message.Table{bcc("b"), cc("a")}, nil, nil, `invalid message: {unacceptable_type_in_header,"CC",longstr}`},
		{"BCC is a number", message.Table{bcc(int32(1))}, nil, nil, `invalid message: {unacceptable_type_in_header,"BCC",signedint}`},
	} {
		t.Run(k.name, func(t *testing.T) {
			v, props := viewOf(t, message.Properties{Flags: message.FlagHeaders, Headers: k.in})
			got, err := parseCC(v.Headers)
			if k.text != "" {
				expectAMQPError(t, err, message.PreconditionFailed, k.text)
				return
			}
			if err != nil || !reflect.DeepEqual(got.keys, k.keys) {
				t.Fatalf("keys %q, %v; want %q", got.keys, err, k.keys)
			}
			left, err := message.ParseProperties(got.stripBCC(props))
			if err != nil || !left.Has(message.FlagHeaders) || len(left.Headers) != len(k.left) ||
				len(k.left) > 0 && !reflect.DeepEqual(left.Headers, k.left) {
				t.Fatalf("headers %v, %v; want %v", left.Headers, err, k.left)
			}
		})
	}
}

// Truncated headers are a connection error, wherever they end.
func TestCCWithTruncatedHeaders(t *testing.T) {
	good := message.AppendTable(nil, message.Table{{Name: "CC", Value: message.Array{"a"}}})[4:]
	for n := 1; n < len(good); n++ {
		var e *message.Error
		if _, err := parseCC(good[:n]); !errors.As(err, &e) || e.Code != message.InternalError || !e.Connection {
			t.Fatalf("%d of %d bytes: %v, want 541", n, len(good), err)
		}
	}
}
