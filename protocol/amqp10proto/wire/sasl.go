package wire

// The codes of a SASL outcome.
const (
	SASLOK = iota
	SASLAuthFailed
	SASLSystemError
)

// ParseSASLMechanisms decodes the mechanisms that a server offers.
func ParseSASLMechanisms(body []byte) (mechanisms []string, err error) {
	code, d := open(body)
	mechanisms = d.symbols()
	return mechanisms, d.result(code)
}

// AppendSASLMechanisms appends the frame that offers mechanisms.
func AppendSASLMechanisms(dst []byte, mechanisms []string) []byte {
	e := beginFrame(dst, 0, CodeSASLMechanisms)
	e.symbols(mechanisms)
	return e.endFrame(len(dst))
}

// ParseSASLInit decodes the mechanism that a client has chosen, and its initial response.
func ParseSASLInit(body []byte) (mechanism string, response []byte, err error) {
	code, d := open(body)
	mechanism, response = d.symbol(), d.binary()
	return mechanism, response, d.result(code)
}

// AppendSASLInit appends the frame that chooses a mechanism.
func AppendSASLInit(dst []byte, mechanism string, response []byte) []byte {
	e := beginFrame(dst, 0, CodeSASLInit)
	e.symbol(mechanism)
	e.binary(response)
	return e.endFrame(len(dst))
}

// ParseSASLOutcome decodes the code of a SASL outcome.
func ParseSASLOutcome(body []byte) (outcome uint8, err error) {
	code, d := open(body)
	outcome = uint8(d.required(d.ubyte()))
	return outcome, d.result(code)
}

// AppendSASLOutcome appends the frame that ends the SASL exchange.
func AppendSASLOutcome(dst []byte, outcome uint8) []byte {
	e := beginFrame(dst, 0, CodeSASLOutcome)
	e.ubyte(Some(uint32(outcome)))
	return e.endFrame(len(dst))
}
