package clients

import (
	"bufio"
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// mosquitto runs Mosquitto's command-line clients. Arguments are separated by spaces.
type mosquitto struct {
	t          *testing.T
	connection string // the arguments that select the port, the login and the version
}

// messageFormat prints a message as TOPIC,QOS,RETAINED,PAYLOAD.
const messageFormat = " -F %t,%q,%r,%p"

func (m mosquitto) command(program, arguments string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(m.t.Context(), time.Minute)
	m.t.Cleanup(cancel)
	// Without stdbuf, the debug output stays in a buffer until the program exits.
	words := strings.Fields("-oL mosquitto_" + program + " -h 127.0.0.1 " + m.connection + " " + arguments)
	return exec.CommandContext(ctx, "stdbuf", words...)
}

// expect runs a program, which must succeed and print the given words in any order.
func (m mosquitto) expect(program, arguments string, want ...string) {
	m.t.Helper()
	out, err := m.command(program, arguments).CombinedOutput()
	if got := slices.Sorted(strings.FieldsSeq(string(out))); err != nil || !slices.Equal(got, want) {
		m.t.Fatalf("mosquitto_%s %s %s: %v, output %q, want %q", program, m.connection, arguments, err, out, want)
	}
}

// subscriber is a running mosquitto_sub.
type subscriber struct {
	t     *testing.T
	lines *bufio.Scanner
	kill  func()
}

// subscribe starts mosquitto_sub and waits for its SUBACK.
func (m mosquitto) subscribe(arguments string) subscriber {
	m.t.Helper()
	cmd := m.command("sub", "-d "+arguments+messageFormat)
	_, out := pipes(m.t, cmd)
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	s := subscriber{m.t, bufio.NewScanner(out), func() { _, _ = cmd.Process.Kill(), cmd.Wait() }}
	m.t.Cleanup(s.kill)
	if line := s.next(); !strings.HasPrefix(line, "Subscribed") {
		m.t.Fatalf("mosquitto_sub %s printed %q", arguments, line)
	}
	return s
}

// next returns the next line that is not a log of a packet, or "" if the program has exited.
func (s subscriber) next() string {
	for s.lines.Scan() {
		if line := s.lines.Text(); !strings.HasPrefix(line, "Client ") {
			return line
		}
	}
	return ""
}

func (s subscriber) expect(want string) {
	s.t.Helper()
	if got := s.next(); got != want {
		s.t.Fatalf("mosquitto_sub printed %q, want %q", got, want)
	}
}

func TestMosquittoClients(t *testing.T) {
	t.Parallel()
	requireInstalled(t, "mosquitto-clients", "mosquitto_pub", "mosquitto_sub", "mosquitto_rr")
	b := startMessagingBroker(t)
	const guest = " -u guest -P guest"
	plain, secure := "-p "+b.mqtt.plain, "-p "+b.mqtt.tls+" --cafile "+b.caFile
	for name, connection := range map[string]string{
		"3.1":                plain + guest + " -V 31",
		"3.1.1":              plain + guest + " -V 311",
		"5.0":                plain + guest + " -V 5",
		"tls":                secure + guest + " -V 311",
		"client-certificate": secure + " --cert " + b.certFile + " --key " + b.keyFile + " -V 5",
	} {
		t.Run(name, func(t *testing.T) { checkMosquittoBasics(mosquitto{t, connection}, name) })
	}

	m := mosquitto{t, plain + guest + " -V 5"}
	m.expect("rr", "-t echo -e echo -m ping -D publish user-property k v -D publish content-type text/plain "+
		"-F %p,%R,%P,%C", "ping,echo,k:v,text/plain")

	s := m.subscribe("-t reply/mosquitto -q 1")
	m.expect("pub", "-t request/mosquitto -q 1 -m hello")
	b.replyWithAMQP()
	s.expect("reply/mosquitto,1,0,hello to request.mosquitto")

	out, err := mosquitto{t, plain + " -V 311"}.command("pub", "-t a -n").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "bad user name or password") {
		t.Errorf("without credentials: %v, output %q", err, out)
	}
}

// checkMosquittoBasics checks what every version has. name keeps the topics and the session apart from other calls.
func checkMosquittoBasics(m mosquitto, name string) {
	s := m.subscribe("-q 2 -t " + name + "/live/+")
	for _, qos := range []string{"0", "1", "2"} {
		m.expect("pub", "-t "+name+"/live/"+qos+" -q "+qos+" -m hello")
		s.expect(name + "/live/" + qos + "," + qos + ",0,hello")
	}
	m.subscribe("-t unused --will-topic " + name + "/live/will --will-payload lost --will-qos 1").kill()
	s.expect(name + "/live/will,1,0,lost")

	for _, room := range []string{"a", "b"} {
		m.expect("pub", "-t "+name+"/room/"+room+" -q 1 -r -m warm")
	}
	m.expect("sub", "-t "+name+"/room/# -q 1 -C 2"+messageFormat, name+"/room/a,1,1,warm", name+"/room/b,1,1,warm")

	session := "-c -i " + name + " -q 1 -t " + name + "/commands"
	m.expect("sub", session+" -E")
	m.expect("pub", "-t "+name+"/commands -q 1 -m queued")
	m.expect("sub", session+" -C 1"+messageFormat, name+"/commands,1,0,queued")
}
