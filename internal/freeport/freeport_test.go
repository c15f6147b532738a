package freeport

import (
	"net"
	"testing"
)

func TestPortIsReservedWithoutListener(t *testing.T) {
	port, reservation, err := Reserve("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	defer reservation.Close()
	if _, err := reserve("127.0.0.1", port); err == nil {
		t.Errorf("port %s was reserved twice", port)
	}
	l, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatalf("cannot listen on the reserved port: %v", err)
	}
	l.Close()
}
