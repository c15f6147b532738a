#!/usr/bin/env bash
# Prints the path of promtool. If promtool is not installed, the script unpacks Debian's prometheus
# package into the user's cache directory. Installing the package would start a service.
set -euo pipefail

if command -v promtool; then
	exit
fi
cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret
mkdir -p "$cache"
dir=$cache/prometheus
exec 9>"$dir.lock"
flock 9
if [ ! -x "$dir/usr/bin/promtool" ]; then
	new=$(mktemp -d "$dir.XXXXXX")
	trap 'rm -rf "$new"' EXIT
	chmod 755 "$new"
	(cd "$new" && apt-get download -q prometheus >log 2>&1) || {
		cat "$new/log" >&2
		echo "prometheus.sh: the download failed; run apt-get update and try again" >&2
		exit 1
	}
	dpkg-deb -x "$new"/*.deb "$new"
	rm "$new"/*.deb "$new/log"
	mv "$new" "$dir"
fi
echo "$dir/usr/bin/promtool"
