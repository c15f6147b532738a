#!/bin/sh
# rootfs.sh BINARY BUSYBOX TREE: put all that the image holds into TREE. BUSYBOX is a
# static one, the image's shell.
set -eu
binary=$1 shell=$2 tree=$3
# A new volume takes its owner from the directory that it covers, so mnesia must exist.
mkdir -p "$tree/bin" "$tree/usr/local/bin" "$tree/etc/rabbitmq/conf.d" "$tree/var/lib/rabbitmq/mnesia" "$tree/tmp"
chmod 1777 "$tree/tmp"
cp "$binary" "$tree/usr/local/bin/leveret"
"$binary" names | while read -r name; do
	ln -sf leveret "$tree/usr/local/bin/$name"
done
cp "$shell" "$tree/bin/busybox"
"$shell" --list | grep -vx busybox | while read -r name; do
	ln -sf busybox "$tree/bin/$name"
done
cp "$(dirname "$0")/10-defaults.conf" "$tree/etc/rabbitmq/conf.d/10-defaults.conf"
echo '[].' >"$tree/etc/rabbitmq/enabled_plugins"
# Scripts for RabbitMQ's image ask for bash by name; most need no more than sh.
rm -f "$tree/bin/bash" # or the shell would be written over
printf '#!/bin/sh\nexec /bin/sh "$@"\n' >"$tree/bin/bash"
chmod 755 "$tree/bin/bash"
