package wire

import "github.com/leveretmq/leveret/internal/message/amqp10"

// Terminus is the source or the target of a link.
type Terminus struct {
	Address               string
	HasAddress            bool // the address is not null, even if it is empty
	Durable               Optional
	ExpiryPolicy          string
	Timeout               Optional
	Dynamic               bool
	DynamicNodeProperties Raw
	Capabilities          []string

	// Only a source has the following fields.
	DistributionMode string
	Filter           Raw
	DefaultOutcome   Raw
	Outcomes         []string
}

// IsCoordinator reports whether a target is a transaction coordinator.
func IsCoordinator(target Raw) bool { return target != nil && Code(target) == codeCoordinator }

// ParseSource decodes Attach.Source. A null source gives the zero Terminus.
func ParseSource(raw Raw) (Terminus, *Error) { return parseTerminus(raw, codeSource) }

// ParseTarget decodes Attach.Target. A null target gives the zero Terminus.
func ParseTarget(raw Raw) (Terminus, *Error) { return parseTerminus(raw, codeTarget) }

func parseTerminus(raw Raw, want uint64) (t Terminus, err *Error) {
	if raw == nil {
		return t, nil
	}
	code, d := open(raw)
	if code != want {
		return t, Errorf(InvalidField, "expected a %s, got %s", Name(want), Name(code))
	}
	address, encoded := d.typed(amqp10.String, "a string")
	t = Terminus{Address: string(address.Bytes()), HasAddress: encoded != nil, Durable: d.uint(),
		ExpiryPolicy: d.symbol(), Timeout: d.uint(), Dynamic: d.bool(), DynamicNodeProperties: d.rawMap()}
	if code == codeSource {
		t.DistributionMode, t.Filter, t.DefaultOutcome, t.Outcomes = d.symbol(), d.rawMap(), d.raw(), d.symbols()
	}
	if t.Capabilities = d.symbols(); d.err != nil {
		return Terminus{}, Errorf(InvalidField, "malformed %s: %s", Name(want), d.err.Description)
	}
	return t, nil
}

// Source encodes t as a source.
func (t *Terminus) Source() Raw { return t.encode(codeSource) }

// Target encodes t as a target.
func (t *Terminus) Target() Raw { return t.encode(codeTarget) }

func (t *Terminus) encode(code uint64) Raw {
	e := beginList(nil, code)
	e.fieldIf(t.HasAddress || t.Address != "", amqp10.AppendString(e.b, t.Address))
	e.optional(t.Durable)
	e.symbol(t.ExpiryPolicy)
	e.optional(t.Timeout)
	e.flag(t.Dynamic)
	e.raw(t.DynamicNodeProperties)
	if code == codeSource {
		e.symbol(t.DistributionMode)
		e.raw(t.Filter)
		e.raw(t.DefaultOutcome)
		e.symbols(t.Outcomes)
	}
	e.symbols(t.Capabilities)
	return e.end()
}
