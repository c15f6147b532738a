package testport

import (
	"net"
	"testing"
)

func TestPortIsReservedWithoutListener(t *testing.T) {
	port := Reserve(t)
	if tryReserve(t, port) {
		t.Errorf("port %s was reserved twice", port)
	}
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatalf("cannot listen on the reserved port: %v", err)
	}
	l.Close()
}
