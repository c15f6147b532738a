package frontend

import (
	"cmp"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// CertificateName selects the part of a client certificate that holds the user name for the SASL
// mechanism EXTERNAL.
type CertificateName struct {
	// From is distinguished_name (the default), common_name or
	// subject_alternative_name (also spelled subject_alt_name).
	From string
	// SANType is the type of subject alternative name to use: dns (the default), ip, email, uri or
	// other_name, such as the user principal name of a Windows domain. SANIndex is the zero-based
	// index among the names of that type.
	SANType  string
	SANIndex int
}

// of returns the user name in cert.
func (n CertificateName) of(cert *x509.Certificate) (string, error) {
	switch n.From {
	case "common_name":
		return commonNames(cert.RawSubject)
	case "subject_alternative_name", "subject_alt_name":
		names := n.alternatives(cert)
		if n.SANIndex >= len(names) {
			return "", fmt.Errorf("the client certificate has no subject alternative name of type %s at index %d", cmp.Or(n.SANType, "dns"), n.SANIndex)
		}
		return names[n.SANIndex], nil
	}
	return distinguishedName(cert.RawSubject)
}

// alternatives returns the subject alternative names of type SANType.
func (n CertificateName) alternatives(cert *x509.Certificate) (names []string) {
	switch n.SANType {
	case "ip":
		for _, ip := range cert.IPAddresses {
			names = append(names, ip.String())
		}
	case "email":
		return cert.EmailAddresses
	case "uri":
		for _, u := range cert.URIs {
			names = append(names, u.String())
		}
	case "other_name":
		return otherNames(cert)
	default:
		return cert.DNSNames
	}
	return names
}

// otherNames returns the subject alternative names of type otherName (RFC 5280, section 4.2.1.6)
// whose values are strings. Package x509 does not parse them.
func otherNames(cert *x509.Certificate) (names []string) {
	for _, e := range cert.Extensions {
		if e.Id.String() != "2.5.29.17" { // subjectAltName
			continue
		}
		var all []asn1.RawValue
		if _, err := asn1.Unmarshal(e.Value, &all); err != nil {
			continue
		}
		for _, name := range all {
			var kind asn1.ObjectIdentifier
			var wrapped, value asn1.RawValue
			if name.Class != asn1.ClassContextSpecific || name.Tag != 0 {
				continue
			}
			rest, err := asn1.Unmarshal(name.Bytes, &kind)
			if err == nil {
				_, err = asn1.Unmarshal(rest, &wrapped)
			}
			if err == nil {
				_, err = asn1.Unmarshal(wrapped.Bytes, &value)
			}
			if err == nil && !value.IsCompound {
				names = append(names, attribute{Value: value}.text())
			}
		}
	}
	return names
}

// attribute is one part of a subject, such as CN=alice. Package pkix is not used because it loses
// the ASN.1 string type.
type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

type attributeSET []attribute // package asn1 parses a type whose name ends in SET as a set

func parseSubject(raw []byte) ([]attributeSET, error) {
	var subject []attributeSET
	if rest, err := asn1.Unmarshal(raw, &subject); err != nil || len(rest) > 0 {
		return nil, errors.New("cannot parse the subject of the client certificate")
	}
	return subject, nil
}

// distinguishedName formats a DER-encoded subject as RabbitMQ does (RFC 4514): the
// parts in reverse order, so that the common name usually comes first.
func distinguishedName(raw []byte) (string, error) {
	subject, err := parseSubject(raw)
	var parts []string
	for _, set := range slices.Backward(subject) {
		var pairs []string
		for _, a := range set {
			id := a.Type.String()
			pairs = append(pairs, cmp.Or(attributeNames[id], id)+"="+escapeName(a.text()))
		}
		parts = append(parts, strings.Join(pairs, "+"))
	}
	return strings.Join(parts, ","), err
}

// commonNames returns the common name in a subject. Like RabbitMQ, it joins several with commas.
func commonNames(raw []byte) (string, error) {
	subject, err := parseSubject(raw)
	var names []string
	for _, set := range subject {
		for _, a := range set {
			if attributeNames[a.Type.String()] == "CN" {
				names = append(names, a.text())
			}
		}
	}
	if err == nil && len(names) == 0 {
		err = errors.New("the client certificate has no common name")
	}
	return strings.Join(names, ","), err
}

// attributeNames maps object identifiers to the names that RabbitMQ uses. Other attributes,
// including the street, are shown by their identifier.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "SERIALNUMBER", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.10": "O",
	"2.5.4.11": "OU", "2.5.4.12": "TITLE", "2.5.4.42": "GIVENNAME", "2.5.4.43": "INITIALS", "2.5.4.44": "GENERATIONQUALIFIER",
	"2.5.4.65": "PSEUDONYM", "1.2.840.113549.1.9.1": "EMAILADDRESS", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}

// text returns the value in UTF-8.
func (a attribute) text() string {
	b, width := a.Value.Bytes, 0
	switch a.Value.Tag {
	case asn1.TagT61String: // treated as Latin-1
		width = 1
	case asn1.TagBMPString:
		width = 2
	case 28: // UniversalString
		width = 4
	default:
		return string(b)
	}
	var s strings.Builder
	for ; len(b) >= width; b = b[width:] {
		var c rune
		for _, v := range b[:width] {
			c = c<<8 | rune(v)
		}
		s.WriteRune(c)
	}
	return s.String()
}

// escapeName escapes the characters that have a special meaning in a distinguished name (RFC 4514,
// section 2.4). Like RabbitMQ, it also escapes ~ and every byte that is not printable ASCII: José
// becomes Jos\C3\A9.
func escapeName(value string) string {
	var s strings.Builder
	for n := 0; n < len(value); n++ {
		c := value[n]
		edge := n == 0 || n == len(value)-1
		switch {
		case strings.IndexByte(`,+"\<>;`, c) >= 0, c == ' ' && edge, c == '#' && n == 0:
			s.WriteByte('\\')
			s.WriteByte(c)
		case c < ' ' || c >= '~':
			fmt.Fprintf(&s, `\%02X`, c)
		default:
			s.WriteByte(c)
		}
	}
	return s.String()
}
