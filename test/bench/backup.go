package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"filippo.io/age"
	amqp "github.com/rabbitmq/amqp091-go"
)

func backupRows() (all []row) {
	for _, c := range []struct {
		nodes, megabytes int
		suffix           string
	}{{0, 500, ""}, {0, 5000, ""}, {3, 500, ""}, {0, 500, "-encrypted"}} {
		all = append(all, row{key: fmt.Sprintf("backup-%d-%d", max(c.nodes, 1), c.megabytes) + c.suffix, nodes: c.nodes,
			title: fmt.Sprintf("cluster backup of %d × %d MB%s, relative to cp and sync", max(c.nodes, 1), c.megabytes,
				strings.Replace(c.suffix, "-", ", ", 1)),
			leveretOnly: true, optional: c.megabytes > 500, limits: []limit{{"time " + times, 2, itself}},
			measureNodes: func(ctx context.Context, r *runner, n cluster) ([]metric, error) {
				return n.measureBackup(ctx, r.scaled(c.megabytes), c.suffix != "")
			}})
	}
	return all
}

// measureBackup compares a backup with a durable copy of the nodes' files to the same disk.
func (n cluster) measureBackup(ctx context.Context, size int, encrypted bool) ([]metric, error) {
	command := []string{"ctl", "backup_cluster", filepath.Join(n[0].dir, "backup")}
	if encrypted {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			return nil, err
		}
		command = append(command, "--recipient", key.Recipient().String())
	}
	var first *amqp.Channel
	var arguments amqp.Table
	if len(n) > 1 { // every build then has the same number of replicas to back up
		arguments = amqp.Table{"x-queue-type": "quorum"}
	}
	copying := []string{"-ec", `for d; do cp -r --reflink=never "$d/data/log" "$d/copy"; done; sync -f "$1"`, "sh"}
	for i, b := range n {
		c, ch, err := b.channel()
		if err != nil {
			return nil, err
		}
		defer c.Close()
		_, err = ch.QueueDeclare(objectName(i), true, false, false, false, arguments)
		err = errors.Join(err, ch.Confirm(false), publishSized(ch, objectName(i), size*20/len(n), 50_000))
		if err != nil {
			return nil, err
		}
		if copying = append(copying, b.dir); i == 0 {
			first = ch
		}
	}
	began := time.Now()
	if out, err := exec.CommandContext(ctx, "sh", copying...).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("copy the files: %w: %s", err, out)
	}
	copied := time.Since(began)
	before, err := n.procValues("status", "VmRSS:")
	for _, b := range n {
		err = errors.Join(err, os.RemoveAll(filepath.Join(b.dir, "copy")))
	}
	began, done := time.Now(), make(chan error, 1)
	go func() {
		_, err := n[0].tool(ctx, command...)
		done <- err
	}()
	var slowest time.Duration
	var growth float64
	for ; len(done) == 0 && err == nil; time.Sleep(5 * time.Millisecond) {
		sent := time.Now()
		err = publishSized(first, objectName(0), 1, 10)
		slowest = max(slowest, time.Since(sent))
		now, rssErr := n.procValues("status", "VmRSS:")
		for i := range now {
			growth = max(growth, now[i]-before[i])
		}
		err = errors.Join(err, rssErr)
	}
	took := time.Since(began)
	return []metric{{"", bandwidth, float64(size*len(n)) / took.Seconds()},
		{"time", times, float64(took) / float64(copied)},
		{"more RSS", megabytes, growth * 1024 / 1e6}, {"slowest confirm", millis, milliseconds(slowest)},
	}, errors.Join(err, <-done)
}

// publishSized publishes persistent messages, and waits for the confirm of the last.
func publishSized(ch *amqp.Channel, queue string, count, size int) (err error) {
	m := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: bytes.Repeat([]byte{'x'}, size)}
	var last *amqp.DeferredConfirmation
	for i := 0; i < count && err == nil; i++ {
		last, err = ch.PublishWithDeferredConfirm("", queue, false, false, m)
	}
	if err == nil && (last == nil || !last.Wait()) {
		err = errors.New("a message was not confirmed")
	}
	return err
}
