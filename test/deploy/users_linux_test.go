package deploy

import (
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit/client"
)

const home = "/var/lib/rabbitmq"

// requireUser checks the real, effective and saved IDs of all threads of the container's main process.
func requireUser(c *container, uid, gid int) {
	c.e.t.Helper()
	ids := runCommand(c.e.t, "sh", "-c", `grep -hE '^(Uid|Gid|CapPrm)' /proc/$0/task/*/status | sort -u | xargs`,
		fmt.Sprint(c.main.Process.Pid))
	want := fmt.Sprintf("CapPrm: 0000000000000000 Gid: %d %[1]d %[1]d %[1]d Uid: %d %[2]d %[2]d %[2]d\n", gid, uid)
	if ids != want {
		c.e.t.Errorf("the broker runs with %q, want %q", ids, want)
	}
}

// storeMessage leaves one persistent message on a standalone node, and requireMessage looks for it.
func storeMessage(c *container) {
	ch := client.Open(c.e.t, "amqp://guest:guest@"+c.address)
	defer ch.Close()
	ch.Declare("kept", true, nil)
	ch.Publish("kept", amqp.Persistent, "message")
}

func requireMessage(c *container) {
	c.e.t.Helper()
	if out := c.exec("rabbitmqctl", "-s", "list_queues", "name", "messages"); out != "kept\t1\n" {
		c.e.t.Errorf("the queues are %q", out)
	}
}

// TestImageVolumes starts as root on volumes that belong to root. Each container has a new host name.
func TestImageVolumes(t *testing.T) {
	withEngine(t, func(e *engine) {
		volume, outside := e.volume(), e.volume()
		rabbitMQ := volume + "/mnesia/rabbit@old"
		runCommand(t, "sh", "-ec", `mkdir -p $0; echo data >$0/schema.DAT; chown -R 100:101 $0; ln -s /outside $1/link`,
			rabbitMQ, volume)
		before := runCommand(t, "ls", "-lnaA", "--full-time", rabbitMQ, outside, "-d", rabbitMQ+"/schema.DAT")
		spec := containerSpec{mounts: map[string]string{home: volume, "/outside": outside}}
		c := e.create(spec).start().started()
		requireUser(c, imageUID, imageUID)
		storeMessage(c)
		c.exec("rabbitmqctl", "export_definitions", home+"/definitions.json")
		if files := runCommand(t, "find", volume, "-user", "0"); files != "" {
			t.Errorf("root owns these files:\n%s", files)
		}
		c.remove(syscall.SIGTERM)

		// The data is where earlier builds kept it, and a wrapper has created the new directory.
		runCommand(t, "sh", "-ec", "cd $0; mv mnesia/leveret leveret; mkdir mnesia/leveret; chown -R 0:0 leveret", volume)
		c = e.create(spec).start("rabbitmq-server").started()
		requireUser(c, imageUID, imageUID)
		requireMessage(c)
		c.remove(syscall.SIGTERM)
		after := runCommand(t, "ls", "-lnaA", "--full-time", rabbitMQ, outside, "-d", rabbitMQ+"/schema.DAT")
		if after != before {
			t.Errorf("files that are not Leveret's have changed from\n%s\nto\n%s", before, after)
		}

		c = e.create(containerSpec{mounts: map[string]string{home + "/mnesia": e.volume()}}).start().started()
		storeMessage(c)
		c.remove(syscall.SIGKILL)
		requireMessage(e.create(containerSpec{mounts: c.mounts}).start().started())
	})
}

// TestImageDataDirectory sets RABBITMQ_MNESIA_DIR to mounts that the image does not prepare.
func TestImageDataDirectory(t *testing.T) {
	withEngine(t, func(e *engine) {
		volume, outside := e.volume(), e.volume()+"/file"
		runCommand(t, "sh", "-ec", "mkdir -p $0/mnesia/node; touch $1; chown 1234 $1; ln $1 $0/link", volume, outside)
		c := e.create(containerSpec{mounts: map[string]string{home: volume},
			environ: []string{"RABBITMQ_MNESIA_DIR=" + home + "/mnesia/node"}}).start().started()
		c.remove(syscall.SIGTERM)
		if owner := runCommand(t, "stat", "-c", "%u", outside); owner != "1234\n" {
			t.Errorf("a file outside the volume now belongs to %s", owner)
		}

		volume = e.volume()
		runCommand(t, "chown", "1000:1000", volume)
		c = e.create(containerSpec{user: "1000:1000", mounts: map[string]string{"/data": volume},
			environ: []string{"RABBITMQ_MNESIA_DIR=/data"}}).start().started()
		if out, err := c.try("0:0", "rabbitmqctl", "list_users"); err != nil {
			t.Errorf("root cannot use the CLI tools: %v\n%s", err, out)
		}
	})
}

// TestImageUsers runs as user: rabbitmq, with --user, and with an ID as OpenShift assigns it.
func TestImageUsers(t *testing.T) {
	withEngine(t, func(e *engine) {
		for user, id := range map[string][2]int{
			"rabbitmq:rabbitmq": {imageUID, imageUID}, "1000:1000": {1000, 1000}, "1000650000:0": {1000650000, 0},
		} {
			c := e.create(containerSpec{user: user}).start().started()
			requireUser(c, id[0], id[1])
			storeMessage(c)
			requireMessage(c)
			if out, err := c.try("0:0", "sh", "-c", "rabbitmqctl -q export_definitions /tmp/d && stat -c %u /tmp/d"); err != nil ||
				!strings.HasSuffix(out, fmt.Sprintln(id[0])) {
				t.Errorf("root in a container of user %s: %v\n%s", user, err, out)
			}
			c.remove(syscall.SIGTERM)
		}
		out, err := exec.Command("timeout", "60", "setpriv", "--bounding-set=-setuid", "chroot",
			e.create(containerSpec{}).root, "/usr/local/bin/rabbitmq-server").CombinedOutput()
		if err == nil || !strings.Contains(string(out), "cannot switch from root to user 999") {
			t.Errorf("a broker that cannot give up root must not start: %v\n%s", err, out)
		}
		// Root runs the image's programs, so the broker's user must not be able to replace them.
		if files := runCommand(t, "find", e.image, "!", "-user", "0", "!", "-path", "*/rabbitmq*"); files != "" {
			t.Errorf("root does not own these files:\n%s", files)
		}
		if !x509.NewCertPool().AppendCertsFromPEM([]byte(readFile(t, e.image+"/etc/ssl/certs/ca-certificates.crt"))) {
			t.Error("the image has no CA certificates")
		}
	})
}

// wrappers are entrypoints in the styles that are common for RabbitMQ's image. Each adds the user alice.
var wrappers = []string{ // read-only
	`#!/usr/bin/env bash
set -Eeuo pipefail
function provision() { rabbitmqctl wait -t 100 "$RABBITMQ_PID_FILE" &>/dev/null; rabbitmqctl add_user alice a; }
if [[ "$1" == rabbitmq* ]]; then provision & fi
exec docker-entrypoint.sh "$@"`,
	`#!/bin/bash
echo cookie >/var/lib/rabbitmq/.erlang.cookie
chown -R rabbitmq:rabbitmq /var/lib/rabbitmq && chmod 400 /var/lib/rabbitmq/.erlang.cookie
rabbitmq-plugins enable --offline rabbitmq_management
(until rabbitmqctl await_startup; do sleep 0.2; done; gosu rabbitmq rabbitmqctl add_user alice a) &
exec gosu rabbitmq /usr/local/bin/docker-entrypoint.sh "$@"`,
	`#!/bin/sh
set -e
/opt/rabbitmq/sbin/rabbitmq-server -detached
rabbitmqctl add_user alice a
rabbitmqctl stop "$RABBITMQ_PID_FILE"
exec su-exec rabbitmq:rabbitmq "$@"`,
}

func TestImageWrappers(t *testing.T) {
	withEngine(t, func(e *engine) {
		for _, script := range wrappers {
			c := e.create(containerSpec{environ: []string{"RABBITMQ_PID_FILE=" + home + "/mnesia/rabbitmq.pid"},
				mounts: map[string]string{home: e.volume()}})
			if err := os.WriteFile(c.root+"/wrapper", []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
			c.start("/wrapper", "rabbitmq-server").started()
			e.await("the wrapper has added a user", func() bool {
				return strings.Contains(c.exec("rabbitmqctl", "list_users"), "alice")
			})
			requireUser(c, imageUID, imageUID)
			c.remove(syscall.SIGTERM)
		}
	})
}
