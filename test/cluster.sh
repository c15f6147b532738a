#!/usr/bin/env bash
# Starts a three-node cluster on this machine, skipping nodes that are already running. Ctrl-C stops
# the nodes that this script started. AMQP, HTTP, KAFKA and CLUSTER set the first node's ports, and
# DATA sets the directory for the data, configuration and logs of all nodes. LEVERET_BIN selects the binary.
set -euo pipefail
cd "$(dirname "$0")/.."
amqp=${AMQP:-5672} http=${HTTP:-15672} kafka=${KAFKA:-9092} cluster=${CLUSTER:-25672} data=${DATA:-data/cluster}
mkdir -p "$data"
pids=() nodes=()

listens() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

trap 'trap "" INT TERM; kill "${pids[@]}" 2>/dev/null; wait; exit 0' INT TERM
for n in 0 1 2; do
  name=$(printf "\\x$((61 + n))") # a, b, c
  if listens $((amqp + n)); then
    echo "node $name: port $((amqp + n)) is in use; assuming that the node is running"
    continue
  fi
  cat >"$data/$name.conf" <<CONF
node_name = $name@127.0.0.1
data_dir = $data/$name
pid_file = $data/$name.pid
listeners.tcp.1 = 127.0.0.1:$((amqp + n))
management.tcp.ip = 127.0.0.1
management.tcp.port = $((http + n))
prometheus.tcp.port = 0
enabled_plugins = leveret_kafka
kafka.listeners.tcp.1 = 127.0.0.1:$((kafka + n))
kafka.allow_anonymous = true
cluster.listen = 127.0.0.1:$((cluster + n))
cluster.seeds.1 = 127.0.0.1:$cluster
cluster.seeds.2 = 127.0.0.1:$((cluster + 1))
cluster.seeds.3 = 127.0.0.1:$((cluster + 2))
cluster.secret = for this machine only
CONF
  "${LEVERET_BIN:-bin/quick/leveret}" server --config "$data/$name.conf" >>"$data/$name.log" 2>&1 &
  pids+=($!) nodes+=("$name $((amqp + n)) $((http + n)) $((kafka + n))")
done
for n in "${!pids[@]}"; do
  read -r name port web broker <<<"${nodes[n]}"
  for ((tries = 1; ; tries++)); do
    listens "$port" && break
    [ $tries != 150 ] || { echo "node $name is not accepting clients yet:"; tail -n 1 "$data/$name.log"; }
    kill -0 "${pids[n]}" 2>/dev/null || { echo "node $name failed to start:"; tail -n 3 "$data/$name.log"; kill "${pids[@]}" 2>/dev/null; wait; exit 1; }
    sleep 0.1
  done
  echo "node $name: amqp://guest:guest@127.0.0.1:$port  http://127.0.0.1:$web  Kafka: 127.0.0.1:$broker  log: $data/$name.log"
done

[ ${#pids[@]} -gt 0 ] || { echo "all three nodes are already running"; exit 0; }
cat <<TRY

Declare a queue on one node, publish through the second, and get the message from the third:
  bin/leveret admin -P $http declare queue name=hello
  bin/leveret admin -P $((http + 1)) publish routing_key=hello payload=world
  bin/leveret admin -P $((http + 2)) get queue=hello ackmode=ack_requeue_false
Ctrl-C stops the nodes started here. To test failover, kill a node, then restart it with "make cluster" in another terminal:
  kill -9 \$(cat $data/b.pid)

TRY
while [ ${#pids[@]} -gt 0 ]; do
  wait -n -p ended "${pids[@]}" 2>/dev/null || true
  for n in "${!pids[@]}"; do
    if [ "${pids[n]}" = "$ended" ]; then
      echo "node ${nodes[n]%% *} has exited"
      unset "pids[n]"
    fi
  done
done
