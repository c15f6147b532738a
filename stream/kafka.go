package stream

import "errors"

// ErrUnknownProducer is an error of LocalLeader.Produce. It stores no message and does not end the session.
// The producer must send its batches again, from the oldest one that is not acknowledged.
var ErrUnknownProducer = errors.New("the stream does not know this producer; send its unacknowledged batches again")
