package containers

import "testing"

func TestVolumeOutlivesContainer(t *testing.T) {
	removeAfter(t)
	const url = "amqp://127.0.0.1:5672"
	arguments := "-p 5672:5672 -v data:/var/lib/rabbitmq " + image
	for _, end := range []string{"stop", "kill"} {
		start(t, arguments)
		publish(t, open(t, url), "classic", end)
		publish(t, open(t, url), "quorum", end)
		sh(t, "podman $1 broker", end)
	}
	start(t, arguments)
	expect(t, open(t, url), "classic", "stop", "kill")
	expect(t, open(t, url), "quorum", "stop", "kill")
}

func TestBrokerIsNeverRoot(t *testing.T) {
	removeAfter(t)
	for _, arguments := range []string{
		"--read-only --cap-drop ALL --cap-add CHOWN,SETUID,SETGID " + image,
		"--cap-drop ALL --user 999:999 " + image,
		image + " leveret --as-rabbitmq=true server",
	} {
		start(t, arguments)
		inside(t, "rabbitmq-diagnostics -q ping; grep Uid /proc/1/status", "999\t999\t999\t999")
	}
}

func TestDerivedImage(t *testing.T) {
	removeAfter(t)
	sh(t, "podman build --pull-never --format docker -t derived $1", directory(t, map[string]string{
		"enabled_plugins": "[rabbitmq_mqtt].",
		"Dockerfile": "FROM " + image + `
COPY enabled_plugins /etc/rabbitmq/
RUN rabbitmq-plugins enable --offline rabbitmq_stomp && ls $RABBITMQ_HOME/plugins /plugins/`}))
	start(t, "derived")
	inside(t, "rabbitmq-diagnostics check_port_listener 1883; rabbitmq-diagnostics check_port_listener 61613", "")
}

func TestToolsUseFilesOfRoot(t *testing.T) {
	removeAfter(t)
	start(t, image)
	inside(t, `umask 077; echo '{"vhosts": [{"name": "shop"}]}' >/tmp/shop.json
		rabbitmqctl import_definitions /tmp/shop.json; rabbitmqadmin import /tmp/shop.json
		rabbitmqctl export_definitions all.json; rabbitmqadmin export /tmp/shop.json
		grep -q guest /tmp/shop.json; cat all.json`, `"name":"shop"`)
	inside(t, `rabbitmqctl backup /root/backup; rabbitmqctl restore /root/backup --data-dir $HOME/restored
		echo "[$(find $HOME -user 0)]"`, "[]")
	inside(t, "rabbitmqctl restore /root/backup --data-dir /root/data || true", "permission denied")
	inside(t, `echo intact >/root/file; gosu rabbitmq ln -s /root/file $HOME/link
		rabbitmqctl export_definitions $HOME/link || cat /root/file`, "intact")
	inside(t, "gosu rabbitmq rabbitmqctl export_definitions /other.json || echo refused", "refused")
}

func TestTimeZoneAndHealthChecks(t *testing.T) {
	removeAfter(t)
	start(t, "-e TZ=Asia/Tokyo "+image)
	sh(t, "podman logs broker | grep '+09:00.*Server startup complete'")
	inside(t, "timeout 30 bash -c '</dev/tcp/localhost/5672'", "")
	inside(t, "bash -c '</dev/tcp/localhost/5671' || true", "refused")
	inside(t, `bash -c 'a=({1..3}); echo ${a[2]}'`, "3")
	inside(t, "timeout 30 wget -qO- http://127.0.0.1:15672/api/health/checks/ready-to-serve-clients", "ok")
}
