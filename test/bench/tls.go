package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// tlsRows repeat rows with TLS on the client ports. The clients stay plain and connect through a tunnel, which shares
// the cores with the broker. So compare the CPU time with that of the plain row, and not the rate.
func tlsRows(plain []row) (all []row) {
	find := func(key string) row { return plain[slices.IndexFunc(plain, func(w row) bool { return w.key == key })] }
	add := func(key, title string, recordBytes int, w row) {
		all = append(all, row{key: "tls-" + key, title: title, leveretOnly: true,
			measureCluster: func(ctx context.Context, r *runner, p *product) ([]metric, error) {
				return onCluster(0, withAll, w.run)(ctx, r, tlsNode(p.binary, recordBytes))
			}})
	}
	const large, small = 64 << 10, 200
	for _, key := range []string{"persistent", "1m", "amqp10-properties", "mqtt-qos1", "mqtt-web", "stomp-persistent",
		"stream-large", "kafka-produce"} {
		add(key, "the row "+key+" with TLS", large, find(key))
	}
	add("records", "the row persistent with a TLS record for each message", small, find("persistent"))
	add("connections", "TLS connections opened per second", large,
		row{measure: counted("--open-connections", 500, 500, "--parallel", "4")})
	return all
}

// tlsNode returns the product for a Leveret node that listens with TLS on 127.0.0.2. Tunnels make each port available
// without TLS on 127.0.0.1, and encrypt at most recordBytes at a time.
func tlsNode(binary string, recordBytes int) *product {
	return &product{name: "a node", binary: binary, command: func(dir string, p ports) (*exec.Cmd, func(), error) {
		cert, err := writeCertificate(dir)
		if err != nil {
			return nil, nil, err
		}
		config := fmt.Sprintf("enabled_plugins = rabbitmq_stream,leveret_kafka,%s\nkafka.allow_anonymous = true\n"+
			"ssl_options.certfile = %s\nssl_options.keyfile = %[2]s\nmanagement.tcp.port = 0\nprometheus.tcp.port = 0\n"+
			"stream.advertised_host = localhost\nkafka.advertised_host = 127.0.0.1\nmqtt.prefetch = %d\n"+
			"mqtt.mailbox_soft_limit = %d\n", pluginsEnabled, cert, flowWindow, flowCycle)
		ctx, stop := context.WithCancel(context.Background())
		for prefix, port := range map[string]int{"": p.amqp, "stream.": p.stream, "kafka.": p.kafka, "mqtt.": p.mqtt,
			"stomp.": p.stomp, "web_mqtt.": p.webMQTT, "web_stomp.": p.webSTOMP} {
			format, to := "%slisteners.tcp = none\n%[1]slisteners.ssl.1 = %s\n", fmt.Sprint("127.0.0.2:", port)
			if port == p.webMQTT || port == p.webSTOMP {
				format = "%stcp.listener = none\n%[1]sssl.listener = %s\n"
			}
			config += fmt.Sprintf(format, prefix, to)
			l, err := net.Listen("tcp", address(port))
			if err != nil {
				stop()
				return nil, nil, err
			}
			context.AfterFunc(ctx, func() { l.Close() })
			go func() {
				for c, err := l.Accept(); err == nil; c, err = l.Accept() {
					go tunnel(ctx, c, to, recordBytes)
				}
			}()
		}
		file := filepath.Join(dir, "leveret.conf")
		return exec.Command(binary, "server", "--config", file, "--data-dir", filepath.Join(dir, "data"),
			"--log-level", "warn"), stop, os.WriteFile(file, []byte(config), 0o600)
	}}
}

// tunnel waits until the broker listens, and relays until either side closes. The client notices any failure.
func tunnel(ctx context.Context, client net.Conn, to string, recordBytes int) {
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	config := &tls.Config{InsecureSkipVerify: true}
	server, err := tls.Dial("tcp", to, config)
	for ; err != nil; server, err = tls.Dial("tcp", to, config) {
		if sleep(ctx, 10*time.Millisecond) != nil {
			return
		}
	}
	go func() {
		defer server.Close()
		_, _ = io.CopyBuffer(server, struct{ io.Reader }{client}, make([]byte, recordBytes))
	}()
	_, _ = io.Copy(client, server)
}
