//go:build !linux

package frontend

import "time"

// checkClient always returns nil, because only Linux reports the state of a socket that is not
// being read. On other systems, a dead client is detected when a heartbeat cannot be written.
func (s *Socket) checkClient(time.Duration) error { return nil }

// bytesAcked is unknown on this system, so only completed writes show that the client reads.
func (s *Socket) bytesAcked() uint64 { return 0 }

// sendAck does nothing, because only Linux can send a delayed TCP acknowledgement early.
func (s *Socket) sendAck() {}
