#!/usr/bin/env bash
# Prints the path of the rabbitmq-server script for the benchmarks and the tests. RABBITMQ_SERVER names an
# installed one. Otherwise micromamba puts RabbitMQ 4.2.5 and its Erlang from conda-forge into the user's cache
# directory (333 MB).
set -euo pipefail

if [ -n "${RABBITMQ_SERVER:-}" ]; then
	echo "$RABBITMQ_SERVER"
	exit
fi
cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret
mkdir -p "$cache"
dir=$cache/rabbitmq-4.2.5
exec 9>"$dir.lock"
flock 9
server=$dir/rabbitmq-server
if [ ! -x "$server" ]; then
	command -v micromamba >/dev/null || {
		echo "rabbitmq4.sh: install micromamba, or set RABBITMQ_SERVER to the rabbitmq-server script of RabbitMQ 4.2" >&2
		exit 1
	}
	rm -rf "$dir" # left by an interrupted run
	micromamba create -q -y -p "$dir" --override-channels -c conda-forge rabbitmq-server=4.2.5 >&2
	cat >"$server" <<'END'
#!/bin/sh
here=$(dirname "$(readlink -f "$0")")
PATH=$here/bin:$PATH exec "$here/lib/rabbitmq/sbin/rabbitmq-server" "$@"
END
	chmod 755 "$server"
	ln -s bin/epmd "$dir/epmd"
fi
echo "$server"
