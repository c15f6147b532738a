#!/usr/bin/env bash
# Runs three Windows nodes through each step that replaces the metadata Raft log: joining, a snapshot and a restore.
# run.sh prepares $WINEPREFIX with C:\leveret.exe, and a network namespace.
set -euo pipefail
cd "$WINEPREFIX/drive_c"
trap '[ $? = 0 ] || tail -n 30 n?.out; /usr/lib/wine/wineserver64 -k || true' EXIT
/usr/lib/wine/wineserver64 -p # or else it ends after its last program, and resets one that starts just then
nodes=(1 2 3)

# api NODE METHOD PATH [CURL ARGUMENTS]
api() { curl -fsS -m 600 -u guest:guest -H 'content-type: application/json' -X "$2" "http://127.0.0.1:1567$1/api/$3" "${@:4}"; }

await() {
	local deadline=$((SECONDS + 180))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < deadline)) || { echo "timed out: $*" && return 1; }
		sleep 0.5
	done
}

sees_all() { [ "$(api "$1" GET 'nodes?columns=running' | grep -o true | wc -l)" = 3 ]; }

# start runs the nodes in the data directories $1 followed by their numbers.
start() {
	pids=()
	for n in "${nodes[@]}"; do
		/usr/lib/wine/wine64 leveret.exe server --config "n$n.conf" --data-dir "$1$n" </dev/null >>"n$n.out" 2>&1 &
		pids+=($!)
	done
	for n in "${nodes[@]}"; do await sees_all "$n"; done
}

crash() {
	kill -9 "${pids[@]}" # fails if a node has exited
	wait "${pids[@]}" 2>/dev/null || true
}

publish() {
	api "$1" POST exchanges/%2F/amq.default/publish \
		-d '{"routing_key": "work", "properties": {"delivery_mode": 2}, "payload": "'"$2"'", "payload_encoding": "string"}' |
		grep -q '"routed":true'
}

# expect NODE TEXT takes the next message.
expect() { api "$1" POST queues/%2F/work/get -d '{"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"}' | grep -q "\"$2\""; }

for n in "${nodes[@]}"; do
	printf '%s\n' "node_name = n$n@localhost" 'cluster.secret = example' "cluster.listen = 127.0.0.1:2567$n" \
		cluster.seeds.{1=127.0.0.1:25671,2=127.0.0.1:25672,3=127.0.0.1:25673} "listeners.tcp.1 = 127.0.0.1:567$n" \
		"management.tcp.port = 1567$n" 'prometheus.tcp.port = 0' >"n$n.conf"
done
start data
api 1 PUT queues/%2F/work -d '{"durable": true, "arguments": {"x-queue-type": "quorum"}}'
publish 2 first

echo "systems: Windows cluster, snapshot"
for n in "${nodes[@]}"; do ln "data$n/cluster/changes" "before$n"; done
api 1 PUT 'exchanges/%2F/x[1-10100]' -d '{"type": "direct", "durable": true}' --parallel --parallel-max 8 --no-progress-meter
for n in "${nodes[@]}"; do await test ! "data$n/cluster/changes" -ef "before$n"; done
crash
start data
api 3 GET exchanges/%2F/x10100 >/dev/null
publish 3 second

echo "systems: Windows cluster, restore"
api 1 POST leveret/backup/cluster -d '{}' -o cluster.tar
crash
for n in "${nodes[@]}"; do
	/usr/lib/wine/wine64 leveret.exe ctl --data-dir "restored$n" restore_cluster cluster.tar --config "n$n.conf" </dev/null >>"n$n.out" 2>&1
done
start restored
api 2 GET exchanges/%2F/x10100 >/dev/null
publish 1 third
expect 1 first
expect 2 second
expect 3 third
crash
