#!/usr/bin/env bash
# Runs the pipeline that README.md describes in a temporary directory, and then stops and deletes everything.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap '{ kill -9 $(jobs -p) || true; wait; } 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"

# retry repeats a command until it succeeds, for about two minutes.
retry() {
	for _ in {1..240}; do
		"$@" >attempt.log 2>&1 && return
		sleep 0.5
	done
	tail attempt.log weed.log leveret.log >&2
	return 1
}

echo "== 1. Start an object store and a broker"
export RCLONE_CONFIG=/dev/null RCLONE_S3_PROVIDER=SeaweedFS RCLONE_S3_ENDPOINT=http://127.0.0.1:8333 \
	RCLONE_S3_ACCESS_KEY_ID=example RCLONE_S3_SECRET_ACCESS_KEY=example-secret
AWS_ACCESS_KEY_ID=example AWS_SECRET_ACCESS_KEY=example-secret \
	weed server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.peers=none -master.telemetry=false \
	-master.volumeSizeLimitMB=64 -volume.max=20 -volume.minFreeSpace=100MiB -s3 -s3.port.iceberg=0 >weed.log 2>&1 &
leveret server --data-dir data --config "$here/leveret.conf" >leveret.log 2>&1 &
retry rclone mkdir :s3:shop
retry leveret ctl --data-dir data await_startup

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
retry exported
rclone lsf --recursive --files-only :s3:shop

echo "== 5. Query the export"
duckdb -csv <"$here/revenue.sql"
