package stomp_test

// This file runs the steps of one session.

import (
	"errors"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/stomptest"
)

const (
	recordingSilence = time.Second // ends a response while recording
	replayWait       = 20 * time.Second
)

type run struct {
	t     *testing.T
	at    addresses
	vhost string // also the user's name
	conns map[string]*stomptest.Client
	ids   map[string]string // the latest message-id for each body
}

func newRun(t *testing.T, at addresses, name string) *run {
	r := &run{t: t, at: at, vhost: "v-" + name, conns: map[string]*stomptest.Client{}, ids: map[string]string{}}
	r.request("PUT", "vhosts/VHOST", "{}")
	r.request("PUT", "users/VHOST", `{"password":"secret","tags":""}`)
	for _, user := range []string{"VHOST", "guest"} {
		r.request("PUT", "permissions/VHOST/"+user, `{"configure":".*","write":".*","read":".*"}`)
	}
	return r
}

var (
	repetition = regexp.MustCompile(`\{(\d+)\*([^}]*)\}`)
	messageID  = regexp.MustCompile(`ID\((\w+)\)`)
)

// expand returns the bytes for the text of a frame. {3*ab} is ababab, and ID(m) the ID of the message with the body m.
func (r *run) expand(text string) string {
	text = repetition.ReplaceAllStringFunc(text, func(s string) string {
		m := repetition.FindStringSubmatch(s)
		n, _ := strconv.Atoi(m[1])
		return strings.Repeat(m[2], n)
	})
	text = messageID.ReplaceAllStringFunc(text, func(s string) string { return r.ids[s[3:len(s)-1]] })
	return strings.NewReplacer("|", "\n", "<NUL>", "\x00", "<CR>", "\r", "VHOST", r.vhost).Replace(text)
}

// variableParts matches what differs from run to run or between the brokers.
var variableParts = [][2]string{
	{`@@session-[\w-]{22}@@\d+`, "@@SESSION@@N"},
	{`session-[\w-]{22}`, "SESSION"},
	{`amq\.gen-[\w-]{22}`, "amq.gen-RANDOM"},
	{`amq\.rabbitmq\.reply-to\.[\w%.+/=-]+`, "amq.rabbitmq.reply-to.RANDOM"},
	{`RabbitMQ/[\d.]+`, "RabbitMQ/VERSION"},
	{`x{100,}`, "xxx..."},
	{`\|content-type:text/plain\|version:1.0,1.1,1.2(.*)\|content-length:\d+`, "$1"}, // in every ERROR
	{`(message:Processing error\|\|).*`, "${1}Processing error"},                     // Leveret explains it
}

// abbreviate is the reverse of expand for a response.
func (r *run) abbreviate(text string) string {
	text = strings.NewReplacer("\n", "|", "\x00", "<NUL>", "\r", "<CR>", r.vhost, "VHOST").Replace(text)
	for _, v := range variableParts {
		text = regexp.MustCompile(v[0]).ReplaceAllString(text, v[1])
	}
	return text
}

// do runs a step and returns the responses. A replay waits for exactly as many as want has, so it depends on no timing;
// a surplus frame shows up in a later step.
func (r *run) do(input string, want []string) (got []string) {
	if action, ok := strings.CutPrefix(input, "! "); ok {
		if result := r.act(action); result != "" {
			got = append(got, "= "+r.abbreviate(result))
		}
	} else {
		_ = r.conn(input[:1]).WriteString(r.expand(input[3:]) + "\x00") // the read shows whether the socket is closed
	}
	for _, label := range slices.Sorted(maps.Keys(r.conns)) {
		for r.conns[label] != nil && (*record || len(got) < len(want) && strings.HasPrefix(want[len(got)], label+"<")) {
			line := r.read(label)
			if line == "" {
				break
			}
			got = append(got, label+"< "+line)
		}
	}
	return got
}

// conn returns the connection with a label. It opens a new one if the last one was closed.
func (r *run) conn(label string) *stomptest.Client {
	if r.conns[label] == nil {
		c := stomptest.Dial(r.t, r.at.stomp)
		if label == "a" || label == "b" {
			c.Connect("host:"+r.vhost, "login:"+r.vhost, "passcode:secret")
		}
		if c.Timeout = replayWait; *record {
			c.Timeout = recordingSilence
		}
		r.conns[label] = c
	}
	return r.conns[label]
}

// read returns the next response, or "" if none arrives in time.
func (r *run) read(label string) string {
	f, err := r.conns[label].ReadFrame()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return ""
	}
	if err != nil {
		r.conns[label].Close()
		delete(r.conns, label)
		return "closed"
	}
	if f.Command == "MESSAGE" {
		r.ids[f.Body] = strings.ReplaceAll(f.Get("message-id"), ":", `\c`)
		// RabbitMQ sorts a message's own headers, and Leveret does not. Only the order of repeated names has a meaning.
		own := f.Headers[slices.IndexFunc(f.Headers, func(h [2]string) bool { return h[0] == "redelivered" })+1:]
		slices.SortStableFunc(own, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
	}
	return r.abbreviate(strings.TrimSuffix(f.Encode(), "\x00"))
}

// checkOpenAndSilent checks that no connection has an unexpected frame, or was closed unexpectedly.
func (r *run) checkOpenAndSilent() {
	for label, c := range r.conns {
		c.Send("PROBE", "")
		got := r.read(label)
		if !strings.Contains(got, `"PROBE"`) && !strings.Contains(got, "You must log in") {
			r.t.Errorf("at the end, connection %s has: %s", label, got)
		}
	}
}
