#!/usr/bin/env bash
# Prints the path of the rabbitmq-server script that the tests compare Leveret with. If RabbitMQ is not
# installed, the script unpacks Debian's packages, including the CLI tools, into the user's cache directory,
# and links bin/rabbitmq to them. Installed, rabbitmq-server and erlang-base would start services at every boot.
set -euo pipefail

installed=/usr/lib/rabbitmq/bin/rabbitmq-server
if [ -x "$installed" ]; then
	echo "$installed"
	exit
fi
cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret
mkdir -p "$cache"
dir=$cache/rabbitmq
exec 9>"$dir.lock"
flock 9
bin=$(dirname "$0")/../bin
if [ "$(readlink "$bin/rabbitmq")" != "$dir" ]; then
	mkdir -p "$bin"
	rm -rf "$bin/rabbitmq"
	ln -s "$dir" "$bin/rabbitmq"
fi
server=$dir/rabbitmq-server
if [ -x "$server" ] && [ -x "$dir/rabbitmqctl" ]; then
	echo "$server"
	exit
fi
for tool in apt-get apt-cache dpkg-deb; do
	command -v $tool >/dev/null || {
		echo "rabbitmq.sh: needs a Debian system; on other systems, install RabbitMQ 3.10 and set RABBITMQ_SERVER to its rabbitmq-server script" >&2
		exit 1
	}
done

new=$(mktemp -d "$dir.XXXXXX")
trap 'rm -rf "$new"' EXIT
chmod 755 "$new"
mkdir "$new/packages"
packages=$(apt-cache depends --recurse --no-{recommends,suggests,conflicts,breaks,replaces,enhances} rabbitmq-server |
	grep -E '^(erlang-|rabbitmq-server$)' | sort -u)
# shellcheck disable=SC2086 # several packages
(cd "$new/packages" && apt-get download -q $packages >"$new/log" 2>&1) || {
	cat "$new/log" >&2
	echo "rabbitmq.sh: the download failed; run apt-get update and try again" >&2
	exit 1
}
for package in "$new"/packages/*.deb; do
	dpkg-deb -x "$package" "$new"
done
rm -r "$new/packages" "$new/log"
# The erl script hard-codes its installation directory, so make the path relative.
sed -i 's|ROOTDIR=/usr/lib/erlang|ROOTDIR=$(dirname "$(dirname "$(readlink -f "$0")")")|' "$new/usr/lib/erlang/bin/erl"
ln -sf ../../bin/erl "$new"/usr/lib/erlang/erts-*/bin/erl
ln -s usr/lib/erlang/bin/epmd "$new/epmd"
cat >"$new/rabbitmq-server" <<'END'
#!/bin/sh
here=$(dirname "$(readlink -f "$0")")
PATH=$here/usr/bin:$PATH exec "$here/usr/lib/rabbitmq/bin/$(basename "$0")" "$@"
END
chmod 755 "$new/rabbitmq-server"
ln -s rabbitmq-server "$new/rabbitmqctl"
ln -s rabbitmq-server "$new/rabbitmq-plugins"
rm -rf "$dir" # left by an earlier version of this script
mv "$new" "$dir"
echo "$server"
