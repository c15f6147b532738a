package amqp10

import "errors"

// The descriptors of the message sections, in the order in which a message has them.
const (
	SectionHeader = 0x70 + iota
	SectionDeliveryAnnotations
	SectionMessageAnnotations
	SectionProperties
	SectionApplicationProperties
	SectionData
	SectionSequence
	SectionValue
	SectionFooter
)

// sections holds the symbolic descriptor and the type of each section.
var sections = [...]struct {
	name string
	typ  Type // Null stands for any type
}{
	{"amqp:header:list", List},
	{"amqp:delivery-annotations:map", Map},
	{"amqp:message-annotations:map", Map},
	{"amqp:properties:list", List},
	{"amqp:application-properties:map", Map},
	{"amqp:data:binary", Binary},
	{"amqp:amqp-sequence:list", List},
	{"amqp:amqp-value:*", Null},
	{"amqp:footer:map", Map},
}

// The positions of the fields in the header section, and their number; see Value.Fields.
const (
	HeaderDurable = iota
	HeaderPriority
	HeaderTTL
	HeaderFirstAcquirer
	HeaderDeliveryCount
	HeaderFields
)

// The positions of the fields in the properties section, and their number; see Value.Fields.
const (
	PropertyMessageID = iota
	PropertyUserID
	PropertyTo
	PropertySubject
	PropertyReplyTo
	PropertyCorrelationID
	PropertyContentType
	PropertyContentEncoding
	PropertyAbsoluteExpiryTime
	PropertyCreationTime
	PropertyGroupID
	PropertyGroupSequence
	PropertyReplyToGroupID
	PropertyFields
)

// MaxMetadataSize limits the encoded size of all sections of a message other than its body.
const MaxMetadataSize = 128 << 10

// ErrMetadataTooLarge is the error for a message that exceeds MaxMetadataSize.
var ErrMetadataTooLarge = errors.New("AMQP 1.0 message has more than 128 KiB of annotations and properties")

var (
	errNoSection   = errors.New("AMQP 1.0 message contains a value that is not a section")
	errSectionType = errors.New("AMQP 1.0 message has a section of the wrong type")
	errRepeated    = errors.New("AMQP 1.0 message repeats a section that is not part of its body")
	errSplitBody   = errors.New("AMQP 1.0 message has another section between its body sections")
)

// Message holds the sections of a message, which point into its encoding. An absent section is null.
type Message struct {
	Header                Value // a list
	DeliveryAnnotations   Value // a map
	MessageAnnotations    Value // a map
	Properties            Value // a list
	ApplicationProperties Value // a map
	Footer                Value // a map

	// The body sections are the bytes from BodyStart to BodyEnd of the encoding. FooterEnd is the end
	// of a footer that follows them directly, and otherwise equals BodyEnd.
	BodyStart, BodyEnd, FooterEnd int
	BodySections                  int    // number of data, amqp-sequence and amqp-value sections
	DataSections                  int    // number of data sections
	Data                          []byte // contents of the first data section; see AppendData

	// The bare message starts at BareStart with the properties, the application properties or the body.
	// That only holds if the message has a body and is not OutOfOrder.
	BareStart int
	// OutOfOrder means that the sections are not in the order of the specification. As in RabbitMQ, the
	// header and the annotations may precede the bare message in any order.
	OutOfOrder bool
}

// Parse validates an encoded message and fills in m, which must be zero.
//
// Like RabbitMQ, it leaves the types of fields and keys unchecked, and accepts a mixture of body
// sections. It also accepts sections that are out of order or null, and a message without a body,
// because the stream protocol stores whatever a client sends.
func (m *Message) Parse(encoded []byte) error {
	var seen uint
	var previous uint64
	metadata := 0
	for rest := encoded; len(rest) > 0; {
		start := len(encoded) - len(rest)
		section, v, after, err := cutSection(rest)
		if err != nil {
			return err
		}
		end := len(encoded) - len(after)
		rest = after
		rank := section
		if section < SectionProperties {
			rank, m.BareStart = SectionHeader, end
		}
		if section >= SectionData && section <= SectionValue {
			rank, err = SectionData, m.addBody(section, v, start, end)
		} else if bit := uint(1) << (section - SectionHeader); seen&bit != 0 {
			err = errRepeated
		} else if metadata += end - start; metadata > MaxMetadataSize {
			err = ErrMetadataTooLarge
		} else {
			seen |= bit
			m.addMetadata(section, v, start, end)
		}
		m.OutOfOrder, previous = m.OutOfOrder || rank < previous, rank
		if err == nil {
			// The list or map of the section itself does not count as a level, so that a header may be
			// nested exactly as deeply as in AMQP 0-9-1.
			err = v.validate(-1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// cutSection reads the section at the start of b, and returns its numeric descriptor.
func cutSection(b []byte) (section uint64, v Value, rest []byte, err error) {
	if len(b) > 3 && b[0] == codeDescribed && b[1] == codeSmallUlong && types[b[3]] != Null { // as most clients send it
		section = uint64(b[2])
		v, rest, err = cutDescribed(b[3], b[1:], b[4:])
	} else if v, rest, err = cut(b); err == nil {
		section = sectionOf(v.Descriptor())
	}
	if err != nil {
		return 0, Value{}, nil, err
	}
	if section < SectionHeader || section > SectionFooter {
		return 0, Value{}, nil, errNoSection
	}
	if want := sections[section-SectionHeader].typ; want != Null && v.Type() != want && v.Type() != Null {
		return 0, Value{}, nil, errSectionType
	}
	return section, v, rest, nil
}

// sectionOf returns the numeric form of a descriptor, or 0 for a symbol that names no section.
func sectionOf(descriptor Value) uint64 {
	if descriptor.Type() == Symbol {
		for i := range sections {
			if sections[i].name == string(descriptor.data()) {
				return SectionHeader + uint64(i)
			}
		}
	}
	return descriptor.Uint()
}

func (m *Message) addBody(section uint64, v Value, start, end int) error {
	if m.BodySections == 0 {
		m.BodyStart = start
	} else if start != m.BodyEnd {
		return errSplitBody
	}
	m.BodyEnd, m.FooterEnd = end, end
	m.BodySections++
	if section == SectionData {
		if m.DataSections++; m.DataSections == 1 {
			m.Data = v.data()
		}
	}
	return nil
}

func (m *Message) addMetadata(section uint64, v Value, start, end int) {
	switch section {
	case SectionHeader:
		m.Header = v
	case SectionDeliveryAnnotations:
		m.DeliveryAnnotations = v
	case SectionMessageAnnotations:
		m.MessageAnnotations = v
	case SectionProperties:
		m.Properties = v
	case SectionApplicationProperties:
		m.ApplicationProperties = v
	case SectionFooter:
		if m.Footer = v; m.BodySections > 0 && start == m.BodyEnd {
			m.FooterEnd = end
		}
	}
}

// AppendData appends the contents of all data sections. encoded is what m was parsed from.
func (m *Message) AppendData(dst, encoded []byte) []byte {
	for body := encoded[m.BodyStart:m.BodyEnd]; len(body) > 0; {
		section, v, rest, _ := cutSection(body)
		if body = rest; section == SectionData {
			dst = append(dst, v.data()...)
		}
	}
	return dst
}

// CutSection is like Cut for the section at the start of b. It also returns the numeric descriptor.
func CutSection(b []byte) (section uint64, v Value, rest []byte, err error) {
	if section, v, rest, err = cutSection(b); err == nil {
		err = v.validate(-1)
	}
	if err != nil {
		return 0, Value{}, nil, err
	}
	return section, v, rest, nil
}
