package ctl

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strconv"

	"github.com/leveretmq/leveret/mgmt/api"
)

// processCommands returns the commands that the node's process handles instead of the broker. They
// work only through the control socket.
func processCommands() []command {
	return []command{
		{
			use:   "stop_app",
			short: "Stop the broker but keep its process running",
			long: "Use start_app to start the broker again. stop_app also aborts the startup of a node that " +
				"is waiting for other nodes.",
			example: "stop_app",
			do:      stopApp,
		},
		{
			use:     "start_app",
			short:   "Start the broker after stop_app, with the current configuration",
			example: "start_app",
			do:      startApp,
		},
		{
			use:   "reset",
			short: "Delete all of this node's data and remove the node from its cluster",
			long: "This permanently deletes the node's messages, definitions and users; only a backup can " +
				"bring them back. Run stop_app first. The command lists the affected queues on standard " +
				"error, and asks for confirmation on a terminal.",
			example: "reset",
			do:      reset, yes: queuePromptHelp,
		},
		{
			use:   "force_reset",
			short: "Delete all of this node's data without notifying the other cluster nodes",
			long: "This permanently deletes the node's messages, definitions and users. Use it instead of " +
				"reset if the other nodes are unreachable or permanently lost. Run stop_app first.",
			do: forceReset, yes: queuePromptHelp,
		},
		{
			use:     "set_vm_memory_high_watermark FRACTION|absolute SIZE",
			accepts: "FRACTION [SIZE]",
			short:   "Set the memory use at which publishers are blocked, until the next start",
			long: "FRACTION is a share of total memory from 0.0 to 1.0. SIZE is in bytes, with an optional " +
				"unit (kB, MB, GB, KiB, MiB, GiB).",
			example: "set_vm_memory_high_watermark absolute 4GB",
			do:      setMemoryWatermark,
		},
		{
			use:     "set_disk_free_limit SIZE|mem_relative FRACTION",
			accepts: "SIZE [FRACTION]",
			short:   "Set the free disk space below which publishers are blocked, until the next start",
			long: "SIZE is in bytes, with an optional unit (kB, MB, GB, KiB, MiB, GiB). FRACTION is a " +
				"multiple of total memory.",
			example: "set_disk_free_limit 2GB",
			do:      setDiskLimit,
		},
		{
			use:     "set_log_level LEVEL",
			short:   "Set the log level until the next start",
			long:    "LEVEL is debug, info, notice, warning, error, critical, alert, emergency or none.",
			example: "set_log_level debug",
			do:      setLogLevel,
		},
		{
			use:   "set_advertised_address PROTOCOL HOST:PORT",
			short: "Set the address that Kafka or stream clients are told, until the next start",
			long: "PROTOCOL is kafka or stream. Use this command for a container whose port is published on a " +
				"random host port. It applies to connections without TLS.",
			example: "set_advertised_address kafka localhost:32768",
			do:      setAdvertisedAddress,
		},
		{use: "rotate_logs", accepts: "[SUFFIX]", short: "Rotate the log file now", do: rotateLogs},
		{use: "force_gc", short: "Run garbage collection and return free memory to the operating system", do: forceGC},
	}
}

// control sends a command to the node's process and returns the response.
func (r *run) control(method, name string, body any) (json.RawMessage, error) {
	if r.URI != "" {
		return nil, &Exit{exitUsage,
			"Error (argument validation): " + r.command.name() + " works only on the node's machine, not with --uri"}
	}
	req, err := r.api.NewRequest(context.Background(), method, "/process/"+name, body)
	if err != nil {
		return nil, err
	}
	return r.classify(r.api.Do(req))
}

// stopApp waits until the process reports that the broker has stopped.
func stopApp(r *run) error {
	r.banner("Stopping rabbit application on node %s ...", r.nodeName())
	if _, err := r.control(http.MethodPost, "stop", nil); err != nil {
		return err
	}
	return r.await(func() bool {
		_, err := r.fetchName()
		return isBrokerStopped(err)
	})
}

func startApp(r *run) error {
	r.banner("Starting node %s ...", r.nodeName())
	_, err := r.control(http.MethodPost, "start", nil)
	return validationError(err)
}

// reset deletes the node's data and removes the node from its cluster.
func reset(r *run) error {
	r.banner("Resetting node %s ...", r.nodeName())
	if err := r.confirmReset(); err != nil {
		return err
	}
	_, err := r.control(http.MethodPost, "reset", nil)
	return err
}

func forceReset(r *run) error {
	r.banner("Forcefully resetting node %s ...", r.nodeName())
	if err := r.confirmReset(); err != nil {
		return err
	}
	_, err := r.control(http.MethodPost, "force_reset", nil)
	return err
}

// setWatermark sets KEY.relative or KEY.absolute, and clears the other one.
func (r *run) setWatermark(key, relative, absolute string) error {
	if relative == "" {
		relative = "0"
	} else {
		absolute = "0"
	}
	_, err := r.control(http.MethodPut, "settings", Table{{key + ".relative", relative}, {key + ".absolute", absolute}})
	if api.HasStatus(err, http.StatusBadRequest) {
		return r.badArgument(err.Error())
	}
	return err
}

// setMemoryWatermark takes arguments such as "0.4" or "absolute 4GB".
func setMemoryWatermark(r *run) error {
	if size, ok := r.argAfter("absolute"); ok {
		r.banner("Setting memory threshold on %s to %s bytes ...", r.nodeName(), size)
		return r.setWatermark("vm_memory_high_watermark", "", size)
	}
	if len(r.args) > 1 {
		return r.command.argumentError(r.tool, r.args, "too many arguments.")
	}
	if f, err := strconv.ParseFloat(r.args[0], 64); err == nil && f > 1 {
		return r.badArgument("The threshold should be a fraction between 0.0 and 1.0")
	}
	r.banner("Setting memory threshold on %s to %s ...", r.nodeName(), r.args[0])
	return r.setWatermark("vm_memory_high_watermark", r.args[0], "")
}

// setDiskLimit takes arguments such as "50MB" or "mem_relative 1.0".
func setDiskLimit(r *run) error {
	if fraction, ok := r.argAfter("mem_relative"); ok {
		r.banner("Setting disk free limit on %s to %s times the total RAM ...", r.nodeName(), fraction)
		return r.setWatermark("disk_free_limit", fraction, "")
	}
	if len(r.args) > 1 {
		return r.command.argumentError(r.tool, r.args, "too many arguments.")
	}
	r.banner("Setting disk free limit on %s to %s bytes ...", r.nodeName(), r.args[0])
	return r.setWatermark("disk_free_limit", "", r.args[0])
}

// argAfter returns the second of two arguments if the first is word.
func (r *run) argAfter(word string) (string, bool) {
	if len(r.args) == 2 && r.args[0] == word {
		return r.args[1], true
	}
	return "", false
}

// setLogLevel sets the level of all outputs, as RabbitMQ does.
func setLogLevel(r *run) error {
	level := r.args[0]
	_, err := r.control(http.MethodPut, "settings",
		Table{{"log.level", level}, {"log.console.level", level}, {"log.file.level", level}})
	if api.HasStatus(err, http.StatusBadRequest) {
		return failed(exitUnavailable,
			"level "+level+" is not supported. Try one of debug, info, warning, error, critical, none")
	}
	if err == nil { // RabbitMQ prints the banner only for a valid level
		r.banner("Setting log level to %q ...", level)
	}
	return err
}

func forceGC(r *run) error {
	r.banner("Will ask all processes on node %s to schedule a full sweep GC", r.nodeName())
	_, err := r.control(http.MethodPost, "force_gc", nil)
	return err
}

func setAdvertisedAddress(r *run) error {
	protocol := r.args[0]
	if protocol != "kafka" && protocol != "stream" {
		return r.badArgument("PROTOCOL must be kafka or stream")
	}
	host, port, err := net.SplitHostPort(r.args[1])
	if err != nil {
		return r.badArgument("the address must be HOST:PORT, such as localhost:19092")
	}
	if _, err := r.fetchName(); err != nil { // start_app would discard the setting
		return err
	}
	r.banner("Directing %s clients of node %s to %s ...", protocol, r.name, r.args[1])
	_, err = r.control(http.MethodPut, "settings",
		Table{{protocol + ".advertised_host", host}, {protocol + ".advertised_port", port}})
	return err
}
