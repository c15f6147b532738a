package endurance

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/leveretmq/leveret/internal/testkit"
	"github.com/leveretmq/leveret/internal/testkit/apitest"
	"github.com/leveretmq/leveret/internal/testkit/client"
)

func temporarySchedule(v *visit) {
	v.request("PUT", "parameters/schedule/%2F/"+v.id, object{"value": object{"every": "1h", "queue": shared}})
	v.request("POST", "leveret/schedules/%2F/"+v.id+"/run", object{})
	v.request("DELETE", "parameters/schedule/%2F/"+v.id, nil)
}

// temporaryShovel moves the messages of a new queue through a connection.
func temporaryShovel(v *visit) {
	ch := v.channel()
	ch.Declare(v.id, true, nil)
	v.send(ch, "", v.id, amqp.Persistent, nil)
	v.request("PUT", "parameters/shovel/%2F/"+v.id, object{"value": object{
		"src-uri": "amqp://", "src-queue": v.id, "dest-uri": v.node.URL(), "dest-queue": shared}})
	v.take(ch, v.messages, nil, ack)
	v.request("DELETE", "parameters/shovel/%2F/"+v.id, nil)
	v.request("DELETE", "queues/%2F/"+v.id, nil)
}

// temporaryTenant is a CI job with its own virtual host and user, which it deletes with everything in them.
func temporaryTenant(v *visit) {
	all := object{"configure": ".*", "write": ".*", "read": ".*"}
	v.request("PUT", "vhosts/"+v.id, object{})
	v.request("PUT", "users/"+v.id, object{"password": "secret", "tags": "management"})
	v.request("PUT", "permissions/"+v.id+"/"+v.id, all)
	v.request("PUT", "policies/"+v.id+"/limit", object{"pattern": ".*", "definition": object{"max-length": 10}})
	ch := client.Open(v, fmt.Sprintf("amqp://%s:secret@%s/%[1]s", v.id, v.node.Address()))
	ch.Declare(shared, true, amqp.Table{"x-queue-type": quorum})
	v.send(ch, "", shared, amqp.Persistent, nil)
	ch.Close()
	v.request("PUT", "parameters/schedule/"+v.id+"/hourly", object{"value": object{"every": "1h", "queue": shared}})
	v.request("DELETE", "vhosts/"+v.id, nil)
	v.request("DELETE", "users/"+v.id, nil)
}

// browse opens the management UI. Every other user logs out.
func browse(v *visit) {
	jar, _ := cookiejar.New(nil) // cannot fail
	browser := http.Client{Jar: jar, Timeout: patience, Transport: &http.Transport{DialContext: testkit.DialContext}}
	defer browser.CloseIdleConnections()
	var session struct{ CSRF string }
	call := func(method, path, body string) []byte {
		api := apitest.Client{URL: "http://" + v.node.API() + "/api/", HTTP: &browser}
		text, err := api.With("X-CSRF-Token", session.CSRF).Try(method, path, body)
		v.check(err)
		return []byte(text)
	}
	v.check(json.Unmarshal(call("POST", "leveret/session", `{"username":"guest","password":"guest"}`), &session))
	call("GET", "overview", "")
	call("GET", "queues?page=1&use_regex=true&name="+v.id, "")
	if v.number%2 == 0 {
		call("DELETE", "leveret/session", "")
	}
}

func backUp(v *visit) {
	publish(v)
	file := filepath.Join(v.w.scratch, "backup")
	command := []string{"backup", "backup_cluster"}[v.number%2]
	if output, err := v.node.CLI("ctl", "--data-dir", v.node.Dir(), command, file); err != nil {
		v.Fatalf("client %d: %s: %v: %s", v.number, command, err, output)
	}
	v.check(os.Remove(file))
}
