package amqp10_test

// This file runs one scenario and builds its transcript.

import (
	"fmt"
	"net"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/leveretmq/leveret/internal/testkit/apitest"
)

const (
	setupWait = time.Minute
	// A recording takes this much silence as the end of a response.
	recordingSilence = 700 * time.Millisecond
	// RabbitMQ waits for 3 s before it ends a failed handshake.
	handshakeSilence = 4 * time.Second
)

// handshakeProgress matches the responses after which RabbitMQ waits for the client.
var handshakeProgress = regexp.MustCompile(`< (sasl-mechanisms|sasl-outcome\(code=0|header 00)`)

type brokerUnderTest struct {
	amqp, http string
	// withholdCredit stops the broker from renewing the credit of links to the queue q. It may affect the whole broker.
	withholdCredit func(*scenarioRun)
}

// A scenarioRun has its own virtual host, and a user of the same name who has all permissions in it.
type scenarioRun struct {
	t        *testing.T
	broker   brokerUnderTest
	vhost    string
	conns    []*rawConn
	lines    []string
	want     []string
	diverged bool // lines is no longer a prefix of want
}

// runScenario returns the transcript. want tells a replay how many frames to wait for after each step.
func runScenario(t *testing.T, b brokerUnderTest, name string, scenario func(*scenarioRun), want string) string {
	r := &scenarioRun{t: t, broker: b, vhost: "v-" + name, want: strings.Split(want, "\n")}
	r.request("PUT", "vhosts/VHOST", "{}")
	r.request("PUT", "users/VHOST", `{"password":"secret","tags":""}`)
	r.request("PUT", "permissions/VHOST/VHOST", `{"configure":".*","write":".*","read":".*"}`)
	scenario(r)

	// The response to close comes last, so any frame that the scenario has not seen shows up here.
	for _, c := range r.conns {
		if c.opened && !c.finished {
			c.put(frameBytes(0, 0, encodeAll(compose("close"))))
			for !c.finished {
				switch line := c.next(*replayWait); line {
				case "":
					t.Fatalf("no response to close after:\n%s", strings.Join(r.lines, "\n"))
				case c.label + "< close":
				default:
					r.note(line)
				}
			}
		}
	}
	return strings.Join(r.lines, "\n")
}

// variableParts matches what differs from run to run or from node to node, and abbreviates the default outcomes.
var variableParts = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`(amq\.gen-|amq\.dyn-client-l\d+-)[\w-]{22}`), "${1}RANDOM"},
	{regexp.MustCompile(`amq\.rabbitmq\.reply-to\.[\w%.+/=-]+`), "amq.rabbitmq.reply-to.RANDOM"},
	{regexp.MustCompile(`"[\w-]+@[\w.-]+"`), "NODE"},
	{regexp.MustCompile(`(-time=timestamp)\(\d+\)`), "$1(NOW)"},
	{regexp.MustCompile(`;args=[\w-]+`), ";args=HASH"},
	{regexp.MustCompile(`array\[:amqp:accepted:list :amqp:rejected:list :amqp:released:list :amqp:modified:list]`), "ALL"},
}

// note adds a line to the transcript.
func (r *scenarioRun) note(line string) {
	line = strings.ReplaceAll(line, r.vhost, "VHOST")
	for _, v := range variableParts {
		line = v.pattern.ReplaceAllString(line, v.replacement)
	}
	r.diverged = r.diverged || len(r.lines) >= len(r.want) || r.want[len(r.lines)] != line
	r.lines = append(r.lines, line)
}

// step adds a line and the responses to it. A replay that still agrees with the recording waits for exactly the
// recorded frames, so it depends on no timing; a surplus frame shows up in a later step. A recording also waits for
// the frames of the previous one, so recording again corrects a response that a busy machine has delayed.
func (r *scenarioRun) step(line string) {
	r.note(line)
	for _, c := range r.conns {
		for {
			wait := recordingSilence
			if !r.diverged && len(r.lines) < len(r.want) && strings.HasPrefix(r.want[len(r.lines)], c.label+"< ") {
				wait = *replayWait
			} else if !r.diverged && !*recordFlag {
				break
			} else if !c.opened && !handshakeProgress.MatchString(r.lines[len(r.lines)-1]) {
				wait = handshakeSilence
			}
			if line = c.next(wait); line == "" {
				break
			}
			r.note(line)
		}
	}
}

// request calls the HTTP API. VHOST in the path stands for the virtual host and for its user.
func (r *scenarioRun) request(method, path, body string) {
	r.t.Helper()
	apitest.Guest(r.broker.http).With("Content-Type", "application/json").
		Call(r.t, method, strings.ReplaceAll(path, "VHOST", r.vhost), body)
}

// api calls the HTTP API as a step of the scenario.
func (r *scenarioRun) api(method, path, body string) {
	r.t.Helper()
	r.request(method, path, body)
	r.step(strings.TrimSpace("! " + method + " " + path + " " + body))
}

// queue declares a durable queue. An argument is a member of a JSON object.
func (r *scenarioRun) queue(name, queueType string, arguments ...string) {
	arguments = append(arguments, `"x-queue-type":"`+queueType+`"`)
	r.api("PUT", "queues/VHOST/"+name, `{"durable":true,"arguments":{`+strings.Join(arguments, ",")+`}}`)
}

func (r *scenarioRun) bind(exchange, queue, key string) {
	r.api("POST", "bindings/VHOST/e/"+exchange+"/q/"+queue, `{"routing_key":"`+key+`"}`)
}

func (r *scenarioRun) permit(configure, write, read string) {
	r.api("PUT", "permissions/VHOST/VHOST", fmt.Sprintf(`{"configure":%q,"write":%q,"read":%q}`, configure, write, read))
}

// fill publishes one message with each body to the queue q, on a connection of its own.
func (r *scenarioRun) fill(bodies ...string) {
	var messages [][]any
	for _, body := range bodies {
		messages = append(messages, []any{compose("header", with{"durable": true}), data(body)})
	}
	r.fillWith(messages...)
}

func (r *scenarioRun) fillWith(messages ...[]any) {
	s := r.connect()
	l, p := s.attachFrame(roleSender, "/queues/q")
	s.quietly(p, "attach", "flow")
	line := "! publish to q:"
	for _, sections := range messages {
		payload := encodeAll(sections...)
		s.put(s.frame(l.transferFrame(), payload))
		s.expect(fmt.Sprintf("disposition(role=true first=%d settled=true state=accepted)", l.nextDelivery-1))
		line += strings.Replace(messageNotation(payload), " header(durable=true)", "", 1) + ";"
	}
	s.quietly(compose("close"), "close")
	r.conns = r.conns[:len(r.conns)-1]
	r.step(strings.TrimSuffix(line, ";"))
}

func data(body string) describedAs { return section("data", []byte(body)) }

// dial opens a socket, and returns channel 0 of the connection.
func (r *scenarioRun) dial() *rawSession {
	socket, err := net.Dial("tcp", r.broker.amqp)
	if err != nil {
		r.t.Fatal(err)
	}
	c := &rawConn{run: r, socket: socket, frames: make(chan rawFrame, 64), heartbeats: make(chan struct{}, 1),
		sessions: map[uint16]*rawSession{}}
	if len(r.conns) > 0 {
		c.label = fmt.Sprint(len(r.conns) + 1)
	}
	r.conns = append(r.conns, c)
	go c.read()
	r.t.Cleanup(func() {
		socket.Close()
		for range c.frames {
		}
	})
	return c.session(0)
}

// greet also exchanges the SASL header, login also authenticates, and open also opens the connection. None of
// them adds to the transcript.
func (r *scenarioRun) greet() *rawSession {
	s := r.dial()
	s.put([]byte(saslHeader))
	s.expect("header 03 01 00 00", "sasl-mechanisms")
	return s
}

func (r *scenarioRun) login() *rawSession {
	s := r.greet()
	s.quietly(saslPlain(r.vhost, "secret"), "sasl-outcome(code=0)")
	s.put([]byte(amqpHeader))
	s.expect("header 00 01 00 00")
	return s
}

func (r *scenarioRun) open(fields ...with) *rawSession {
	s := r.login()
	s.quietly(s.openFrame(fields...), "open")
	return s
}

// connect returns a session on a new connection. The fields are those of open.
func (r *scenarioRun) connect(fields ...with) *rawSession {
	s := r.open(fields...)
	s.quietly(s.beginFrame(), "begin")
	return s
}
