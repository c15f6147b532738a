package group

import (
	"time"
	"unicode/utf8"
)

// Error is an error with one of Kafka's error codes.
type Error struct {
	Code int16
	text string
}

// NewError returns an Error.
func NewError(code int16, text string) *Error { return &Error{code, text} }

// Error implements error.
func (e *Error) Error() string { return e.text }

// Errors of a Coordinator.
var (
	ErrMetadataTooLarge = &Error{12, "the metadata of an offset is longer than 4096 bytes"}
	ErrUnavailable      = &Error{15, "the group stream has no reachable leader; start a majority of its nodes"}
	ErrNotCoordinator   = &Error{16, "this node does not coordinate the group, or has just stopped doing so; retry"}
	ErrGeneration       = &Error{22, "the generation is not the group's current one"}
	ErrProtocol         = &Error{23, "the member has no assignment strategy in common with the group"}
	ErrGroupID          = &Error{24, "a group ID must have 1 to 255 bytes of UTF-8"}
	ErrUnknownMember    = &Error{25, "the group has no member with that ID"}
	ErrSessionTimeout   = &Error{26, "the session timeout must be from 1 second to 30 minutes"}
	ErrRebalancing      = &Error{27, "the group is rebalancing"}
	ErrInvalid          = &Error{42, "a member may offer at most 32 protocols, and a name may have at most 255 bytes"}
	ErrLimit            = &Error{44, "the consumer groups of the virtual host have reached a limit; delete unused groups"}
	ErrNotEmpty         = &Error{68, "the group has members or an open transaction; stop its consumers first"}
	ErrNotFound         = &Error{69, "the group does not exist"}
	ErrMemberIDRequired = &Error{79, "the member must join again with the ID that it was given"}
	ErrGroupFull        = &Error{81, "the group already has 1000 members"}
	ErrFenced           = &Error{82, "another member has joined with the same group.instance.id"}
)

// IsValidID reports whether a group may have the given ID. The HTTP API and the metrics could not tell IDs
// apart that are not UTF-8.
func IsValidID(name string) bool {
	return name != "" && len(name) <= MaxNameBytes && utf8.ValidString(name)
}

// Limits on one group. docs/reference/limits.md lists them.
const (
	MaxNameBytes     = 255  // a group ID, an instance ID, a protocol type or a protocol name
	MaxMembers       = 1000 // including those that have only been given an ID
	MaxProtocols     = 32   // of one member
	MaxMetadataBytes = 4096 // of one offset; Kafka's default

	MinSessionTimeout = time.Second
	MaxSessionTimeout = 30 * time.Minute
	// Retention is how long a group keeps its offsets at least, after its last member has left or, if that
	// is later, after its last commit. See expiry.go for what removes them afterwards.
	Retention = 7 * 24 * time.Hour
)

// Limits on the groups of one virtual host.
const (
	MaxGroups = 10_000
	// MaxOffsetBytes limits the sum of offsetCost. It keeps the stored values within the limits of package
	// stream, which therefore never refuses a write.
	MaxOffsetBytes = 128 << 20
	// MaxMemberBytes limits the memory of all members, with their subscriptions and assignments.
	MaxMemberBytes = 128 << 20

	offsetOverhead   = 256
	memberOverhead   = 1024
	protocolOverhead = 64
)
