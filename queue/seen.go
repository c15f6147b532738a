package queue

import "fmt"

// Seen is the number of messages that a user saw when they agreed to a removal. The zero value agrees to any number.
type Seen struct {
	Messages int
	IsSet    bool
}

// A busy queue never has the same count twice, so a removal tolerates growth up to the larger of these.
const (
	toleratedMessages = 100
	toleratedShare    = 10 // the inverse
)

// Check returns a *GrownError unless the agreement covers the removal of n messages.
func (seen Seen) Check(n int) error {
	growth := n - seen.Messages
	if seen.IsSet && growth > 0 &&
		(seen.Messages == 0 || growth > max(toleratedMessages, seen.Messages/toleratedShare)) {
		return &GrownError{seen.Messages, n}
	}
	return nil
}

// GrownError refuses a removal that the user has not agreed to.
type GrownError struct{ Seen, Now int }

// Error implements error.
func (e *GrownError) Error() string {
	return fmt.Sprintf("nothing was changed, because the number of messages to remove has grown from %d to %d",
		e.Seen, e.Now)
}
