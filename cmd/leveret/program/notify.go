package program

import (
	"net"
	"os"
)

// readyNotification is the sd_notify message of a node that accepts clients.
const readyNotification = "READY=1\nSTATUS=accepting AMQP"

// notify sends a state such as READY=1 or STOPPING=1 to systemd (see sd_notify(3)). It does nothing
// if NOTIFY_SOCKET is not set.
func notify(state string) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	if name[0] == '@' { // an address in the abstract namespace
		name = "\x00" + name[1:]
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return
	}
	defer c.Close()
	_, _ = c.Write([]byte(state)) // an error means that systemd is not listening
}
