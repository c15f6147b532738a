package admin

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"os"

	"github.com/leveretmq/leveret/cmd/leveret/ctl"
	"github.com/leveretmq/leveret/cmd/leveret/rootfile"
)

// publishResource and getResource describe the arguments of publish and get.
var (
	publishResource = resource{
		name: "publish", path: "/exchanges/{vhost}/{exchange}/publish", required: []string{"routing_key"},
		optional: []string{"payload", "properties", "exchange", "payload_encoding"}, json: []string{"properties"},
		defaults: map[string]any{"properties": ctl.Table{}, "exchange": "amq.default", "payload_encoding": "string"},
	}
	getResource = resource{
		name: "get", path: "/queues/{vhost}/{queue}/get", required: []string{"queue"},
		optional: []string{"count", "ackmode", "payload_file", "encoding"},
		defaults: map[string]any{"count": "1", "ackmode": "ack_requeue_true", "encoding": "auto"},
	}
)

// publish publishes one message. Without a payload argument, it reads standard input.
func (r *run) publish() error {
	given, err := r.parseArguments(&publishResource, r.args)
	if err != nil {
		return err
	}
	path, err := publishResource.expandPath(given)
	if err != nil {
		return err
	}
	if _, ok := given["payload"]; !ok {
		payload, err := io.ReadAll(r.in)
		if err != nil {
			return failed("Could not read the payload: %v", err)
		}
		given["payload"], given["payload_encoding"] = base64.StdEncoding.EncodeToString(payload), "base64"
	}
	raw, err := r.call(http.MethodPost, path, given)
	if err != nil {
		return err
	}
	var response struct{ Routed *bool }
	switch {
	case json.Unmarshal(raw, &response) != nil || response.Routed == nil:
		return failed("The response does not say whether the message was routed: %.100s", raw)
	case *response.Routed:
		return r.inform("Message published")
	}
	return r.inform("Message published but NOT routed")
}

// payloadFileColumns are the columns printed for a message whose payload is written to a file.
var payloadFileColumns = []string{"routing_key", "exchange", "message_count", "payload_bytes", "redelivered"}

// get prints messages from a queue, or writes the payload of one message to a file.
func (r *run) get() error {
	given, err := r.parseArguments(&getResource, r.args)
	if err != nil {
		return err
	}
	path, err := getResource.expandPath(given)
	if err != nil {
		return err
	}
	var columns []string
	name, toFile := given["payload_file"].(string)
	if toFile {
		columns = payloadFileColumns
		if given["count"] != "1" {
			return usageError("Cannot get multiple messages using payload_file")
		}
	}
	print, err := r.printer(columns, "")
	if err != nil {
		return err
	}
	var file *os.File
	if toFile { // open before taking the message, but truncate only after it has arrived
		if file, err = rootfile.Open(name, os.O_WRONLY|os.O_CREATE, 0o666); err != nil {
			return failed("Could not write the payload: %v", err)
		}
		defer file.Close() // on success, savePayload has already closed it
	}
	raw, err := r.call(http.MethodPost, path, given)
	if err != nil {
		return err
	}
	if toFile {
		if err := savePayload(file, raw); err != nil {
			return err
		}
	}
	return print(raw)
}

// savePayload writes the payload of the first message in a response, and closes the file.
func savePayload(file *os.File, raw []byte) error {
	var messages []struct {
		Payload  string
		Encoding string `json:"payload_encoding"`
	}
	if err := json.Unmarshal(raw, &messages); err != nil {
		return failed("The response is not a list of messages: %.100s", raw)
	}
	if len(messages) == 0 {
		return failed("The queue has no ready message, so nothing was written")
	}
	payload := []byte(messages[0].Payload)
	if messages[0].Encoding == "base64" {
		var err error
		if payload, err = base64.StdEncoding.DecodeString(messages[0].Payload); err != nil {
			return failed("The payload is not base64: %v", err)
		}
	}
	_ = file.Truncate(0) // fails harmlessly for a terminal
	if _, err := file.Write(payload); err != nil {
		return failed("Could not write the payload: %v", err)
	}
	if err := file.Close(); err != nil {
		return failed("Could not write the payload: %v", err)
	}
	return nil
}
