#!/bin/sh
# Usage: rootfs.sh BINARY BUSYBOX TREE
# Builds the container image's root file system in TREE. BUSYBOX is the binary of Debian's busybox-static,
# which becomes the image's shell. The script also needs Go and Debian's bash-static and ca-certificates. It exits
# with code 69 on a machine that lacks these packages.
set -eu
umask 022
binary=$1 shell=$2 tree=$3 here=$(dirname "$0")
# The licence notices describe these packages, so another BusyBox will not do.
status=$(dpkg-query -W -f '${db:Status-Status} ' bash-static busybox-static ca-certificates 2>/dev/null) || true
if [ "$status" != 'installed installed installed ' ] || ! cmp -s "$shell" /bin/busybox; then
	echo "rootfs.sh: the image needs Debian or Ubuntu, with /bin/busybox from busybox-static and with" \
		"bash-static and ca-certificates; install these packages, or build the image with 'docker build .'" >&2
	exit 69
fi
doc=$tree/usr/share/doc
mkdir -p "$tree/bin" "$tree/usr/local/bin" "$tree/opt/rabbitmq/plugins" "$tree/root" "$tree/etc/ssl/certs" \
	"$doc/leveret" "$doc/bash" "$doc/busybox" "$doc/ca-certificates" "$tree/usr/share/common-licenses"
# As in RabbitMQ's image, any user ID can write to these directories. A new volume inherits the mode of
# its mount point, so mnesia must exist.
for directory in etc/rabbitmq etc/rabbitmq/conf.d var/lib/rabbitmq var/lib/rabbitmq/mnesia var/log/rabbitmq tmp; do
	mkdir -p "$tree/$directory"
	chmod 1777 "$tree/$directory"
done

install -m 755 "$binary" "$tree/usr/local/bin/leveret"
"$binary" names | while read -r name; do
	ln -sf leveret "$tree/usr/local/bin/$name"
done
install -m 755 "$shell" "$tree/bin/busybox"
"$shell" --list | grep -vx -e busybox -e bash | while read -r name; do
	ln -sf busybox "$tree/bin/$name"
done
# Health checks use /dev/tcp, and entrypoints use arrays, which BusyBox lacks.
install -m 755 /bin/bash-static "$tree/bin/bash"
install -m 755 "$here/image/docker-entrypoint.sh" "$here/image/gosu" "$tree/usr/local/bin"
ln -sf gosu "$tree/usr/local/bin/su-exec"
ln -sfn opt/rabbitmq/plugins "$tree/plugins"
# Scripts use absolute paths such as /usr/bin/env and /opt/rabbitmq/sbin/rabbitmqctl.
ln -sfn ../bin "$tree/usr/bin"
ln -sfn ../../usr/local/bin "$tree/opt/rabbitmq/sbin"

install -m 644 "$here/image/10-defaults.conf" "$tree/etc/rabbitmq/conf.d"
echo '[].' >"$tree/etc/rabbitmq/enabled_plugins"
printf '%s\n' root:x:0:0::/root:/bin/sh rabbitmq:x:999:999::/var/lib/rabbitmq:/bin/sh >"$tree/etc/passwd"
printf '%s\n' root:x:0: rabbitmq:x:999: >"$tree/etc/group"
echo 'Because this file exists, leveret switches from root to the user rabbitmq, and uses the defaults of the image.' >"$tree/etc/leveret-image"
# The build machine's own bundle is not used, because it may contain private CAs.
printf '%s\n' /usr/share/ca-certificates/mozilla/*.crt | LC_ALL=C sort |
	xargs -d '\n' awk 1 >"$tree/etc/ssl/certs/ca-certificates.crt"

install -m 644 "$here/../LICENSE" "$doc/leveret/copyright"
"$here/licenses.sh" "$binary" >"$doc/leveret/THIRD_PARTY_LICENSES.txt"
for licence in GPL-2 GPL-3 LGPL-2.1 MPL-2.0; do
	install -m 644 "/usr/share/common-licenses/$licence" "$tree/usr/share/common-licenses"
done
install -m 644 /usr/share/doc/ca-certificates/copyright "$doc/ca-certificates"
install -m 644 /usr/share/doc/libtinfo6/copyright "$doc/bash/copyright.ncurses"
for program in bash busybox; do
	install -m 644 /usr/share/doc/$program-static/copyright "$doc/$program"
	install -m 644 /usr/share/doc/libc6/copyright "$doc/$program/copyright.glibc"
	{
		cat "$here/image/$program-source.txt"
		sed -n 's/^PRETTY_NAME="\(.*\)"$/Distribution: \1/p' /etc/os-release
		dpkg-query -W -f 'Source package: ${source:Package} (= ${source:Version})\nBuilt using: ${Built-Using}\n' $program-static
	} >"$doc/$program/SOURCE"
done
