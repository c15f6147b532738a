#!/usr/bin/env bash
# Prints the path of the nats-server binary that the benchmarks compare with. NATS_SERVER names an installed one.
# Otherwise nats-server 2.15.3 is built into bin/. It is not in go.mod, so the tests never have to compile it.
set -euo pipefail

if [ -n "${NATS_SERVER:-}" ]; then
	echo "$NATS_SERVER"
	exit
fi
version=v2.15.3
dir=$(cd "$(dirname "$0")/.." && pwd)/bin/nats-$version
if [ ! -x "$dir/nats-server" ]; then
	GOBIN=$dir "${GO:-go}" install "github.com/nats-io/nats-server/v2@$version" >&2
fi
echo "$dir/nats-server"
