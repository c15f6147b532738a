#!/bin/sh
# Builds and starts the test runner in test/ci. Without arguments, it prints its usage.
set -eu
cd "$(dirname "$0")/.."
test/go.sh build -C test -o ../bin/ci ./ci
# staticcheck and the builds of earlier releases call the go command themselves.
GOFLAGS=$(test/go.sh env GOFLAGS) CGO_ENABLED=0 exec bin/ci "$@"
