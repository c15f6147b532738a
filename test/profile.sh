#!/usr/bin/env bash
# Regenerates cmd/leveret/default.pgo, the profile for profile-guided optimization (PGO). It runs the
# workloads below with `leveret bench`, takes a CPU profile of the broker during each, and merges them.
set -euo pipefail
cd "$(dirname "$0")/.."
address=127.0.0.1:25678
streams=127.0.0.1:25679
dir=$(mktemp -d)
mqtt=25674
cat >"$dir/leveret.conf" <<EOF
stream.listeners.tcp.1 = $streams
mqtt.listeners.tcp.1 = 127.0.0.1:$mqtt
stomp.listeners.tcp.1 = 127.0.0.1:$((mqtt + 1))
web_mqtt.tcp.listener = 127.0.0.1:$((mqtt + 2))
web_stomp.tcp.listener = 127.0.0.1:$((mqtt + 3))
mqtt.prefetch = 1000
mqtt.mailbox_soft_limit = 2000
EOF
echo '[rabbitmq_stream,rabbitmq_mqtt,rabbitmq_stomp,rabbitmq_web_mqtt,rabbitmq_web_stomp].' >"$dir/enabled_plugins"
RABBITMQ_ENABLED_PLUGINS_FILE="$dir/enabled_plugins" bin/leveret server --config "$dir/leveret.conf" \
	--data-dir "$dir/data" --amqp $address --http :0 --metrics :0 >"$dir/log" 2>&1 &
broker=$!
trap 'kill $broker; wait $broker || true; rm -rf "$dir"' EXIT
until bin/leveret diagnostics --data-dir "$dir/data" ping >/dev/null 2>&1; do
	kill -0 $broker || { cat "$dir/log"; exit 1; }
	sleep 0.1
done

persistent='--persistent --confirm 1000 --qos 1000'
n=0
while read -r load; do
	# shellcheck disable=SC2086 # a load is several arguments
	bin/leveret bench --uri amqp://$address --time 8s $load >"$dir/load" 2>&1 &
	sleep 1
	bin/leveret diagnostics --data-dir "$dir/data" cpu_profile "$dir/$((n += 1)).prof" --seconds 5
	wait $! || { cat "$dir/load"; exit 1; }
done <<EOF
--uri rabbitmq-stream://$streams
--auto-ack
$persistent
-x 10 -y 10 --queues 10 $persistent
--exchange fan --type fanout --queues 10 -y 10 --auto-ack
--fill --persistent --confirm 1000 --keep
--drain --qos 1000 --passive
EOF

for load in -amqp10-load="${address#*:}" -mqtt-stomp-load=$mqtt; do
	bin/bench "$load" -duration 8s &
	sleep 1
	bin/leveret diagnostics --data-dir "$dir/data" cpu_profile "$dir/$((n += 1)).prof" --seconds 6
	wait $!
done

# The same for the leader and a follower of a three-node cluster.
LEVERET_BIN=bin/leveret AMQP=25680 HTTP=25683 KAFKA=25686 CLUSTER=25689 DATA=$dir/cluster test/cluster.sh >"$dir/log" 2>&1 &
cluster=$!
trap 'kill $broker $cluster; wait || true; rm -rf "$dir"' EXIT
until grep -q '^node c: amqp' "$dir/log"; do
	kill -0 $cluster || { cat "$dir/log"; exit 1; }
	sleep 0.1
done
for load in '--confirm 1000' '--confirm 1'; do
	# shellcheck disable=SC2086
	bin/leveret bench --uri amqp://127.0.0.1:25680 --time 8s --persistent --qos 1000 $load \
		--queue-args x-queue-type=quorum >"$dir/load" 2>&1 &
	generator=$!
	sleep 1
	for node in a b; do
		bin/leveret diagnostics --data-dir "$dir/cluster/$node" cpu_profile "$dir/$((n += 1)).prof" --seconds 3
	done
	wait $generator || { cat "$dir/load"; exit 1; }
done
go tool pprof -proto -output cmd/leveret/default.pgo "$dir"/*.prof
ls -l cmd/leveret/default.pgo
