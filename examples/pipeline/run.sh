#!/usr/bin/env bash
# Runs the pipeline that README.md describes in a temporary directory, and then stops and deletes everything.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
cd "$work"

# SeaweedFS names a socket in /tmp after each gRPC port, and hangs if another user has left that socket behind.
# Choose four ports that have none.
while grpc=$((2000 + RANDOM % 500)) && compgen -G "/tmp/seaweedfs-*-grpc-${grpc}[0-3].sock" >/dev/null; do :; done
trap '{ kill -9 $(jobs -p) || true; wait; } 2>/dev/null; rm -rf "$work" /tmp/seaweedfs-*-grpc-${grpc}[0-3].sock' EXIT

fail() {
	echo "$1. The logs end with:" >&2
	tail attempt.log weed.log leveret.log >&2
	exit 1
}

# await WHAT COMMAND... repeats a command until it succeeds, for two minutes, and reports every ten seconds.
await() {
	local began=$SECONDS reported=$SECONDS
	echo "waiting for $1"
	until "${@:2}" >attempt.log 2>&1; do
		kill -0 "$store" 2>/dev/null || fail "SeaweedFS has exited"
		kill -0 "$broker" 2>/dev/null || fail "Leveret has exited"
		((SECONDS - began < 120)) || fail "Gave up waiting for $1"
		if ((SECONDS - reported >= 10)); then
			reported=$SECONDS
			echo "still waiting for $1; the logs are in $work"
		fi
		sleep 0.5
	done
}

echo "== 1. Start an object store and a broker"
export RCLONE_CONFIG=/dev/null RCLONE_S3_PROVIDER=SeaweedFS RCLONE_S3_ENDPOINT=http://127.0.0.1:8333 \
	RCLONE_S3_ACCESS_KEY_ID=example RCLONE_S3_SECRET_ACCESS_KEY=example-secret \
	RCLONE_RETRIES=1 RCLONE_LOW_LEVEL_RETRIES=1 RCLONE_TIMEOUT=10s
AWS_ACCESS_KEY_ID=example AWS_SECRET_ACCESS_KEY=example-secret \
	weed server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.peers=none -master.telemetry=false \
	-master.port.grpc="${grpc}0" -volume.port.grpc="${grpc}1" -filer.port.grpc="${grpc}2" -s3.port.grpc="${grpc}3" \
	-filer.localSocket=filer.sock -s3.localSocket=s3.sock \
	-master.volumeSizeLimitMB=64 -volume.max=20 -volume.minFreeSpace=100MiB -s3 -s3.port.iceberg=0 >weed.log 2>&1 &
store=$!
leveret server --enable kafka --data-dir data --config "$here/leveret.conf" >leveret.log 2>&1 &
broker=$!
# A new SeaweedFS can refuse its first uploads, although it has created the bucket.
writable() { rclone mkdir :s3:shop && rclone rcat :s3:shop/probe <<<probe && rclone deletefile :s3:shop/probe; }
await SeaweedFS writable
await Leveret leveret ctl --data-dir data await_startup --timeout 5s

echo "== 2. Create the streams, and archive and export the orders"
leveret streams --data-dir data add_super_stream orders --partitions 3 --quiet
leveret streams --data-dir data add_super_stream counts --partitions 1 --quiet
leveret ctl --data-dir data set_policy --quiet --apply-to streams history '^orders-' \
	'{"archive": "lake", "export": "lake", "stream-max-segment-age": "1s", "local-max-age": "1s"}'

echo "== 3. Publish over AMQP, and count over Kafka's protocol"
python -W "ignore:pkg_resources is deprecated" "$here/count.py" &
python "$here/shop.py"

echo "== 4. Wait for the object store"
exported() {
	rclone copy :s3:shop export --include '*.jsonl.gz' &&
		[ "$(find export -type f -exec gzip -dc {} + | wc -l)" = 300 ]
}
await "the export" exported
await "the doctor to report a healthy node and archive" leveret doctor --data-dir data
rclone lsf --recursive --files-only :s3:shop

echo "== 5. Query the export"
duckdb -csv <"$here/revenue.sql"
