#!/usr/bin/env bash
# Builds and vets Leveret for macOS, Windows and 32-bit ARM. For Windows (under Wine) and ARM (under
# QEMU), it also runs the platform-dependent tests: storage on real files, sockets, nodes that are killed
# and restarted, and on Windows also log rotation, a cluster and the service. These tests find failures to
# start, lock, rename or sync. They do not measure performance.
#
# With the argument "cluster", it runs only the Windows cluster.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
GOFLAGS=$(test/go.sh env GOFLAGS)
export WINEPREFIX=$work/wine WINEDEBUG=-all CGO_ENABLED=0 GOFLAGS
wine() { /usr/lib/wine/wine64 "$@" </dev/null; }
end() {
	[ ! -d "$WINEPREFIX" ] || /usr/lib/wine/wineserver64 -k -w || true # kills all processes in this Wine prefix
	rm -rf "$work"
}
trap end EXIT

# The storage tests that open real files. The others use an in-memory file system, which is portable.
files='LockDir|Format|FileSystems|Inspect|Reopen|Meta|Snapshot|Backup|Restore|StreamsLeft'

# run runs a test binary in the directory $1. It fails if no test passes, as after a rename.
run() {
	(cd "$1" && "${@:2}" -test.v -test.timeout 10m) >"$work/output" 2>&1 && grep -q '^--- PASS' "$work/output" || {
		cat "$work/output"
		return 1
	}
}

# check vets the code for GOOS and GOARCH. If its arguments name an emulator, it also runs the tests in it.
check() {
	echo "systems: $GOOS/$GOARCH"
	go vet ./cmd/... ./server/... ./persistence/...
	[ $# != 0 ] || return 0
	go test -c -o "$work/log.exe" ./persistence
	go test -c -o "$work/frontend.exe" ./protocol/frontend
	go test -c -o "$work/nodes.exe" ./server/servertest
	go test -c -o "$work/logs.exe" ./cmd/leveret/logs
	run cmd/leveret/logs "$@" "$work/logs.exe" -test.run 'Rotat|Reopen'
	run persistence "$@" "$work/log.exe" -test.short -test.run "$files"
	run protocol/frontend "$@" "$work/frontend.exe" -test.run Socket
	run server/servertest "$@" "$work/nodes.exe"
}

only=${1:-}
if [ "$only" != cluster ]; then
	GOOS=darwin GOARCH=arm64 check
	GOOS=linux GOARCH=arm check qemu-arm-static
fi

export GOOS=windows GOARCH=amd64
if [ ! -x /usr/lib/wine/wine64 ]; then
	check
	echo "systems: NOT RUN: Windows. Wine is missing; test/setup.sh installs it on amd64 only"
	[ "$(uname -m)" != x86_64 ] # on amd64, missing Wine is a failure
	exit
fi
wine wineboot -i >/dev/null 2>&1
# The Go runtime needs one function that Wine 8 lacks.
x86_64-w64-mingw32-gcc -shared -nostdlib -Wl,--entry=DllMain -o "$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll" test/systems/testdata/bcryptprimitives.c -ladvapi32
# Go deletes files with a call that old Windows versions reject, and then falls back to another call.
# Wine rejects the first call with a status that Go does not recognize, so add that status.
removes=$(go env GOROOT)/src/internal/syscall/windows/at_windows.go
sed 's/STATUS_NOT_SUPPORTED:/NTStatus(0xC0000002), &/' "$removes" >"$work/at_windows.go"
# Go also sets two options on each UDP socket, and Wine 8 rejects one of them, so skip both.
sockets=$(go env GOROOT)/src/net/fd_windows.go
sed 's/case "udp", "udp4", "udp6":/case "":/' "$sockets" >"$work/fd_windows.go"
echo "{\"Replace\": {\"$removes\": \"$work/at_windows.go\", \"$sockets\": \"$work/fd_windows.go\"}}" >"$work/overlay.json"
GOFLAGS+=" -overlay=$work/overlay.json"
go build -o "$WINEPREFIX/drive_c/leveret.exe" ./cmd/leveret

echo "systems: Windows cluster"
/usr/lib/wine/wineserver64 -w # the server opens all sockets, so the namespace needs its own
test/loopback-only.sh test/systems/windows-cluster.sh
[ "$only" != cluster ] || exit 0
/usr/lib/wine/wineserver64 -w
/usr/lib/wine/wineserver64 -p # as in windows-cluster.sh

check wine

echo "systems: Windows service"
printf '%s\n' 'log.file = leveret.log' 'listeners.tcp.1 = 127.0.0.1:0' 'management.tcp.port = 0' 'prometheus.tcp.port = 0' >"$WINEPREFIX/drive_c/leveret.conf"
wine sc create leveret binPath= 'C:\leveret.exe server --config C:\leveret.conf --data-dir C:\data' start= demand >/dev/null
coproc { /usr/lib/wine/wine64 cmd >/dev/null 2>&1; } # Wine stops services when its last program exits, so keep one running
wine sc start leveret >/dev/null
data=$WINEPREFIX/drive_c/data
timeout 60 sh -c 'until grep -rqs "startup complete" "$0"; do sleep 0.2; done' "$data"
url=amqp://$(grep -rhoE '127\.0\.0\.1:[0-9]+' "$data" | head -1)
amqp-declare-queue -u "$url" -d -q hello
amqp-publish -u "$url" -p -r hello -b 'Hello, world!'
amqp-get -u "$url" -q hello | grep 'Hello, world!'
wine sc stop leveret >/dev/null
timeout 60 sh -c 'until [ -e "$0" ]; do sleep 0.2; done' "$data/log/clean" # the clean-shutdown marker
