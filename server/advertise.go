package server

import (
	"fmt"
	"math"

	"github.com/leveretmq/leveret/protocol/frontend"
)

// SetAdvertisedAddress changes the address that this node tells the clients of a protocol, "kafka" or "stream", on
// connections without TLS. It serves containers, whose published port may be known only once they run.
func (s *Server) SetAdvertisedAddress(protocol, host string, port int) error {
	if host == "" || port < 1 || port > math.MaxUint16 {
		return fmt.Errorf("an advertised address needs a host, and a port from 1 to %d", math.MaxUint16)
	}
	for _, p := range s.protocols {
		if p.acceptor != nil && p.opt.advertised != nil && p.opt.protocol == protocol {
			p.acceptor.SetAdvertised(frontend.Address{Host: host, Port: port})
			p.directory.announce()
			return nil
		}
	}
	return fmt.Errorf("the node advertises no address for %q; configure a kafka or stream listener", protocol)
}
