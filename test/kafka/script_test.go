package kafka

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// script is the client for a library in another language. Its process gets the endpoint as an argument. For
// each line of input, a JSON array of a function's name and arguments, it prints the result or the error.
type script struct {
	calls   *json.Encoder
	results *json.Decoder
}

var _ administrator = script{}

func openNode(file string) func(*testing.T, endpoint) client {
	return func(t *testing.T, e endpoint) client {
		if _, err := os.Stat("node/node_modules"); err != nil {
			t.Fatalf("%v; run test/setup.sh first", err)
		}
		return startScript(t, e, "node", filepath.Join("node", file))
	}
}

// noAdministrator is the script of a library that cannot delete groups.
type noAdministrator struct {
	client
	transactor
}

func openAiokafka(t *testing.T, e endpoint) client {
	s := startScript(t, e, condaProgram(t, "python", "aiokafka"), "-B", "python/with_aiokafka.py")
	return noAdministrator{s, s}
}

func openDebianConfluent(t *testing.T, e endpoint) client {
	s := startScript(t, e, "/usr/bin/python3", "-B", "python/with_confluent_kafka.py")
	return noAdministrator{s, s}
}

func openPython(file string) func(*testing.T, endpoint) client {
	return func(t *testing.T, e endpoint) client {
		return startScript(t, e, condaProgram(t, "python"), "-B", filepath.Join("python", file))
	}
}

// startScript starts a process that runs until the test ends. A failed test shows its standard error.
func startScript(t *testing.T, e endpoint, program string, arguments ...string) script {
	t.Helper()
	argument, err := json.Marshal(e)
	must(t, "encode the endpoint", err)
	cmd := exec.CommandContext(limited(t), program, append(arguments, string(argument))...)
	cmd.Stderr = t.Output()
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	must(t, "start "+program, errors.Join(err1, err2, cmd.Start()))
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context has killed the process
	return script{json.NewEncoder(in), json.NewDecoder(out)}
}

// call calls a function of the script. result is a pointer, or nil.
func (s script) call(result any, nameAndArguments ...any) error {
	response := struct {
		Result any
		Error  string
	}{Result: result}
	if err := errors.Join(s.calls.Encode(nameAndArguments), s.results.Decode(&response)); err != nil {
		return fmt.Errorf("the script has ended: %w", err)
	} else if response.Error != "" {
		return errors.New(response.Error)
	}
	return nil
}

func (s script) partitions(topic string) (count int, err error) {
	err = s.call(&count, "partitions", topic)
	return count, err
}

func (s script) produce(topic, codec string, records []record) error {
	return s.call(nil, "produce", topic, codec, records)
}

func (s script) consume(topic, group string, count int) (records []record, err error) {
	err = s.call(&records, "consume", topic, group, count)
	return records, err
}

func (s script) offsetAt(topic string, millis int64) (offset int64, err error) {
	err = s.call(&offset, "offset_at", topic, millis)
	return offset, err
}

func (s script) initTransactions(id string) error { return s.call(nil, "init_transactions", id) }

func (s script) begin(topic, value string, offset int64) error {
	return s.call(nil, "begin", topic, partitions, value, offset)
}

func (s script) commit() error { return s.call(nil, "commit") }

func (s script) abort() error { return s.call(nil, "abort") }

func (s script) createTopic(topic string, partitions int, retentionMillis string) error {
	return s.call(nil, "create_topic", topic, partitions, retentionMillis)
}

func (s script) growTopic(topic string, partitions int) error {
	return s.call(nil, "grow_topic", topic, partitions)
}

func (s script) retention(topic string) (millis string, err error) {
	err = s.call(&millis, "retention", topic)
	return millis, err
}

func (s script) deleteTopic(topic string) error { return s.call(nil, "delete_topic", topic) }

func (s script) groups() (names []string, err error) {
	err = s.call(&names, "groups")
	return names, err
}

func (s script) deleteGroup(group string) error { return s.call(nil, "delete_group", group) }
