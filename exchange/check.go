package exchange

import (
	"strconv"
	"strings"

	"github.com/leveretmq/leveret/internal/message"
)

// CheckDeclare checks the arguments of an exchange of type kind. The error is a
// *message.Error with code 406 and RabbitMQ's text.
func CheckDeclare(kind string, args message.Table) error {
	switch kind {
	case consistentHash:
		return checkHash(args)
	case RecentHistory:
		return checkHistory(args)
	case Deduplication:
		return checkDeduplication(args)
	case DelayedMessage:
		return checkDelayed(args)
	}
	return nil
}

// CheckBinding checks a binding to an exchange of type kind. declared holds the arguments with
// which the exchange was declared. The error is a *message.Error with code 406 and RabbitMQ's text.
func CheckBinding(kind string, declared message.Table, b Binding) error {
	switch kind {
	case "headers":
		return checkMatch(b.Args)
	case consistentHash:
		_, err := parseWeight(b.Key)
		return err
	case localRandomType:
		return checkLocal(b)
	case DelayedMessage:
		return CheckBinding(DelayedType(declared), declared, b)
	}
	return nil
}

func checkHash(args message.Table) error {
	for _, name := range []string{hashHeader, hashProperty} {
		v, present := args.Get(name)
		if _, isString := v.(string); present && !isString {
			return message.Errorf(message.PreconditionFailed, "invalid type '%s' for arg '%s'",
				message.TypeName(v), name)
		}
	}
	_, byHeader := args.Get(hashHeader)
	property, byProperty := args.Get(hashProperty)
	switch {
	case byHeader && byProperty:
		return message.Errorf(message.PreconditionFailed, "hash-header and hash-property are mutually exclusive")
	case byProperty && propertyFlag(property) == 0:
		return message.Errorf(message.PreconditionFailed, "Unsupported property: %s", property)
	}
	return nil
}

// parseWeight reads the binding key of a consistent hash exchange: a positive
// decimal integer of any size.
func parseWeight(key string) (float64, error) {
	digits := key
	if digits != "" && (digits[0] == '+' || digits[0] == '-') {
		digits = digits[1:]
	}
	weight, err := strconv.ParseFloat(digits, 64)
	switch {
	case err != nil || strings.Trim(digits, "0123456789") != "":
		return 0, message.Errorf(message.PreconditionFailed, "The binding key must be an integer: %s",
			message.Term(key))
	case key[0] == '-' || weight == 0:
		return 0, message.Errorf(message.PreconditionFailed, "The binding key must be greater than 0")
	}
	return weight, nil
}

// checkLocal follows RabbitMQ 4.0: a local random exchange accepts neither binding keys nor
// exchanges as destinations.
func checkLocal(b Binding) error {
	switch {
	case b.Key != "":
		return message.Errorf(message.PreconditionFailed, "Non empty binding '%s' key not permitted", b.Key)
	case b.Dest.Exchange:
		return message.Errorf(message.PreconditionFailed, "Destination not found")
	}
	return nil
}

// matchArgument selects how a message's headers are compared with a binding.
const matchArgument = "x-match"

func checkMatch(args message.Table) error {
	v, present := args.Get(matchArgument)
	if !present {
		return nil
	}
	mode, isString := v.(string)
	switch {
	case !isString:
		return message.Errorf(message.PreconditionFailed, "Invalid x-match field type %s (value %s); expected longstr",
			message.TypeName(v), message.Term(v))
	case mode == "all" || mode == "any" || mode == "all-with-x" || mode == "any-with-x":
		return nil
	}
	return message.Errorf(message.PreconditionFailed,
		"Invalid x-match field value %s; expected all, any, all-with-x, or any-with-x", message.Term(mode))
}

func checkHistory(args message.Table) error {
	v, present := args.Get("x-recent-history-length")
	if !present {
		return nil
	}
	switch v.(type) {
	case int8, int16, int32, int64:
		if n, _ := message.Int(v); n > 0 {
			return nil
		}
	}
	return message.Errorf(message.PreconditionFailed,
		"Invalid argument %s, 'x-recent-history-length' must be a positive integer", message.Term(v))
}

func checkDeduplication(args message.Table) error {
	size, _ := args.Get("x-cache-size")
	if n, ok := ParseInt(size); !ok || n <= 0 {
		return message.Errorf(message.PreconditionFailed,
			"Missing or invalid argument, 'x-cache-size' must be an integer greater than 0")
	}
	ttl, present := args.Get("x-cache-ttl")
	if n, ok := ParseInt(ttl); present && (!ok || n <= 0) {
		return message.Errorf(message.PreconditionFailed,
			"Invalid argument, 'x-cache-ttl' must be an integer greater than 0")
	}
	if p, present := args.Get("x-cache-persistence"); present && p != "disk" && p != "memory" {
		return message.Errorf(message.PreconditionFailed,
			"Invalid argument, 'x-cache-persistence' must be either 'disk' or 'memory'")
	}
	return nil
}

// ParseInt reads an integer, or a string of decimal digits: RabbitMQ's
// deduplication plugin accepts both in arguments and headers.
func ParseInt(v any) (n int64, ok bool) {
	if s, isString := v.(string); isString {
		n, err := strconv.ParseInt(s, 10, 64)
		return n, err == nil
	}
	return message.Int(v)
}

// checkDelayed checks the underlying type of a delayed exchange, and that type's arguments. The
// underlying type cannot be another delayed exchange.
func checkDelayed(args message.Table) error {
	kind := DelayedType(args)
	if kind == DelayedMessage || !IsKnownType(kind) {
		return message.Errorf(message.PreconditionFailed,
			"Invalid argument, 'x-delayed-type' must be an existing exchange type")
	}
	if p, _ := args.Get("x-cache-persistence"); kind == Deduplication && p == "disk" {
		return message.Errorf(message.PreconditionFailed,
			"Invalid argument, 'x-cache-persistence' must be 'memory' in a delayed exchange")
	}
	return CheckDeclare(kind, args)
}
