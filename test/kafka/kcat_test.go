package kafka

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// kcat is the client for the command-line tool, which has no commands for administration.
type kcat struct {
	t *testing.T
	endpoint
}

func openKcat(t *testing.T, e endpoint) client { return kcat{t, e} }

func (k kcat) run(input string, arguments ...string) (string, error) {
	security := []string{"-X", "security.protocol=SASL_PLAINTEXT"}
	if k.CAFile != "" {
		security = []string{"-X", "security.protocol=SASL_SSL", "-X", "ssl.ca.location=" + k.CAFile}
	}
	cmd := exec.CommandContext(limited(k.t), "kcat", slices.Concat([]string{"-b", k.Address,
		"-X", "sasl.mechanism=PLAIN", "-X", "sasl.username=" + k.User, "-X", "sasl.password=" + k.Password},
		security, arguments)...)
	var stderr strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("kcat %s: %w: %s", arguments, err, &stderr)
	}
	return string(out), nil
}

func (k kcat) partitions(topic string) (int, error) {
	out, err := k.run("", "-L", "-t", topic, "-m", "10")
	return strings.Count(out, "    partition "), err
}

func (k kcat) produce(topic, codec string, records []record) error {
	for part := range slices.Chunk(records, perPartition) {
		var input strings.Builder
		for _, r := range part {
			fmt.Fprintf(&input, "%s:%s\n", r.Key, r.Value)
		}
		if _, err := k.run(input.String(), "-P", "-t", topic, "-p", fmt.Sprint(part[0].Partition), "-K", ":",
			"-H", "codec="+codec, "-X", "compression.codec="+codec, "-X", "enable.idempotence=true"); err != nil {
			return err
		}
	}
	return nil
}

func (k kcat) consume(topic, group string, count int) (records []record, err error) {
	out, err := k.run("", "-G", group, "-c", strconv.Itoa(count), "-J", "-X", "auto.offset.reset=earliest", topic)
	for lines := json.NewDecoder(strings.NewReader(out)); err == nil && lines.More(); {
		var line struct {
			record
			Payload string
			Headers [2]string
		}
		err = lines.Decode(&line)
		line.Value, line.Header = line.Payload, line.Headers[1]
		records = append(records, line.record)
	}
	return records, err
}

func (k kcat) offsetAt(topic string, millis int64) (offset int64, err error) {
	out, err := k.run("", "-Q", "-m", "60", "-t", fmt.Sprintf("%s:0:%d", topic, millis))
	if err == nil {
		_, err = fmt.Sscanf(out, topic+" [0] offset %d", &offset)
	}
	return offset, err
}
