#!/usr/bin/env bash
# Regenerates cmd/leveret/default.pgo, the profile for profile-guided optimization (PGO). It takes CPU profiles of
# the nodes during these benchmark rows, and merges them. Arguments go to bin/bench.
set -euo pipefail
cd "$(dirname "$0")/.."
rows=transient,persistent,ten-queues,fanout,fill-drain,amqp10-transient,amqp10-properties
rows+=,mqtt-qos0,mqtt-persistent,mqtt-web,mqtt-fanout,stomp-transient,stomp-persistent
rows+=,replicated,replicated-window-1,everyday,default-*
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
# At half the size, both the writes and the reads of a row fit into its profile.
bin/bench -no-rabbitmq -rows "$rows" -runs 1 -duration 4s -scale 0.5 -profiles "$dir" "$@" >/dev/null
go tool pprof -proto -output cmd/leveret/default.pgo "$dir"/*.prof
ls -l cmd/leveret/default.pgo
