package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const mosquittoName = "Mosquitto"

// mosquitto returns the product for Eclipse Mosquitto. It keeps all sessions in memory, and never waits for the disk.
func mosquitto(binary string) *product {
	command := func(dir string, p ports) (*exec.Cmd, func(), error) {
		config := fmt.Sprintf("log_type error\nallow_anonymous true\n"+
			"max_inflight_messages %d\nmax_queued_messages %d\n"+
			"listener %d 127.0.0.1\nlistener %d 127.0.0.1\nprotocol websockets\nsocket_domain ipv4\n",
			flowWindow, flowCycle, p.mqtt, p.webMQTT)
		file := filepath.Join(dir, "mosquitto.conf")
		// Unlike the other brokers, Mosquitto does not raise its limit of open files.
		cmd := exec.Command("sh", "-c", `ulimit -n "$(ulimit -Hn)"; exec "$0" -c "$1"`, binary, file)
		return cmd, nil, os.WriteFile(file, []byte(config), 0o600)
	}
	return &product{name: mosquittoName, isMosquitto: true, binary: binary, command: command}
}
