#!/bin/sh
# Runs a command in a new network namespace that has only a loopback interface; needs root. The test
# suites of other projects contain outside addresses, and must not reach them.
exec unshare -n sh -c 'ip link set lo up && exec "$@"' sh "$@"
