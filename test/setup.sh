#!/usr/bin/env bash
# Installs the dependencies of the end-to-end tests: client libraries for other languages, a browser,
# Wine and QEMU (Debian packages, which need root), the Node.js clients and the UI checkers (npm), the
# programs of conda.sh and rabbitmq4.sh (which need micromamba), and the Go modules. The script skips what
# is already installed. If it cannot install a dependency, it names the dependency and fails. It starts
# no service, unless the machine has a policy-rc.d that allows that.
#
# "setup.sh containers" installs only the Debian packages of test/containers, which "make ci" does not need.
set -euo pipefail
cd "$(dirname "$0")/.."

# Each line names a required file or program, and the package that provides it.
needed='
gcc                                         gcc
/usr/include/stdio.h                        libc6-dev
/usr/bin/python3                            python3
/usr/lib/python3/dist-packages/pika         python3-pika
/usr/lib/python3/dist-packages/confluent_kafka python3-confluent-kafka
/usr/lib/python3/dist-packages/aio_pika     python3-aio-pika
/usr/lib/python3/dist-packages/celery       python3-celery
/usr/lib/python3/dist-packages/proton       python3-qpid-proton
/usr/lib/python3/dist-packages/pip          python3-pip
/usr/lib/python3/dist-packages/pytest       python3-pytest
/usr/lib/python3/dist-packages/xdist        python3-pytest-xdist
/usr/lib/python3/dist-packages/mypy         python3-mypy
/usr/lib/python3/dist-packages/psycopg2     python3-psycopg2
/usr/lib/postgresql/*/bin/initdb            postgresql
/usr/bin/php                                php-cli
/usr/share/php/PhpAmqpLib/autoload.php      php-amqplib
/usr/bin/ruby                               ruby
/usr/share/rubygems-integration/all/gems/bunny-*  ruby-bunny
/usr/lib/python3/dist-packages/stomp        python3-stomp
mosquitto_pub                               mosquitto-clients
/usr/sbin/mosquitto                         mosquitto
amqp-publish                                amqp-tools
kcat                                        kcat
javac                                       default-jdk-headless
/usr/share/java/amqp-client.jar             librabbitmq-client-java
/usr/share/java/slf4j-nop.jar               libslf4j-java
/usr/sbin/slapd                             slapd
/usr/sbin/samba                             samba
/usr/share/samba/setup/provision.ldif       samba-ad-provision
/usr/lib/*/samba/ldb/samldb.so              samba-dsdb-modules
/usr/lib/*/samba/vfs/acl_xattr.so           samba-vfs-modules
ldbmodify                                   ldb-tools
/bin/bash-static                            bash-static
/bin/busybox                                busybox-static
/usr/share/ca-certificates/mozilla          ca-certificates
/usr/sbin/haproxy                           haproxy
node                                        nodejs
npm                                         npm
chromium-headless-shell                     chromium-headless-shell
strace                                      strace
mkfs.btrfs                                  btrfs-progs
mkfs.ext4                                   e2fsprogs
mkfs.xfs                                    xfsprogs
/lib/systemd/systemd                        systemd
/usr/sbin/tc                                iproute2
qemu-arm-static                             qemu-user-static
'
# Wine does not emulate a CPU, and the Windows tests are built for amd64.
if [ "$(uname -m)" = x86_64 ]; then
	needed+='/usr/lib/wine/wine64                        wine64
x86_64-w64-mingw32-gcc                      gcc-mingw-w64-x86-64-win32
'
fi

if [ "${1:-}" = containers ]; then
	needed=$(grep -E ' (bash-static|busybox-static|ca-certificates|haproxy|iproute2|kcat)$' <<<"$needed")'
podman                                      podman
crun                                        crun
/usr/lib/podman/netavark                    netavark
/usr/lib/podman/aardvark-dns                aardvark-dns
/usr/sbin/iptables                          iptables
'
fi

# missing prints the packages whose file or program is missing.
missing() {
	while read -r what package; do
		[ -n "$what" ] || continue
		case $what in
		/*) compgen -G "$what" >/dev/null || echo "$package" ;;
		*) command -v "$what" >/dev/null || echo "$package" ;;
		esac
	done <<<"$needed"
}

packages=$(missing | xargs)
if [ -n "$packages" ]; then
	echo "setup: missing: $packages"
	if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
		echo "setup: run as root: apt-get install $packages" >&2
		exit 1
	fi
	export DEBIAN_FRONTEND=noninteractive
	apt-get update -q >/dev/null
	if [ ! -e /usr/sbin/policy-rc.d ]; then # Debian's packages ask this program before they start a service
		trap 'rm -f /usr/sbin/policy-rc.d' EXIT
		printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
		chmod +x /usr/sbin/policy-rc.d
	fi
	# shellcheck disable=SC2086 # several packages
	apt-get install -y -q --no-install-recommends $packages >/dev/null || true # failures are reported below
	if [[ " $packages " = *" samba "* ]]; then # its services would start at the next boot
		systemctl disable --quiet smbd nmbd samba-ad-dc || echo "setup: could not disable Samba's services" >&2
	fi
	if [[ " $packages " = *" postgresql "* ]]; then
		systemctl disable --quiet postgresql || echo "setup: could not disable PostgreSQL's service" >&2
	fi
	packages=$(missing | xargs)
	if [ -n "$packages" ]; then
		echo "setup: could not install: $packages" >&2
		exit 1
	fi
fi
[ "${1:-}" != containers ] || exit 0

test/prometheus.sh >/dev/null
test/conda.sh >/dev/null
test/conda.sh aiokafka >/dev/null
test/conda.sh celery >/dev/null
test/conda.sh celery-5.5 >/dev/null
test/conda.sh opentelemetry >/dev/null
test/rabbitmq4.sh >/dev/null
# RabbitMQ is unpacked, not installed. The download fails while the package lists are missing or stale.
test/rabbitmq.sh >/dev/null 2>&1 || { apt-get update -q >/dev/null; test/rabbitmq.sh >/dev/null; }

# copy replaces the directory $2 with a copy of $1, made of hard links if both are on one file system.
copy() {
	rm -rf "$2"
	cp -al "$1" "$2" 2>/dev/null || { rm -rf "$2" && cp -a "$1" "$2"; }
}

cache=${XDG_CACHE_HOME:-$HOME/.cache}/leveret
mkdir -p "$cache"
exec 9>"$cache/npm.lock"
flock 9
for node in test/clients/node test/clients/node-messaging test/clients/node-stream test/kafka/node test/browser/types test/browser/axe \
	test/deploy/node; do
	# Clones share the packages through the user's cache directory. Each gets a real directory, because Node.js
	# and the tests resolve paths relative to it.
	key=npm-$(cat $node/package.json $node/package-lock.json <(node --version) | cksum | cut -d ' ' -f 1)
	[ ! -e "$node/node_modules/.$key" ] || continue
	if [ -d "$cache/$key" ]; then
		copy "$cache/$key" $node/node_modules
	else
		echo "setup: npm ci in $node"
		npm ci --prefix $node --prefer-offline --no-audit --no-fund --loglevel error >/dev/null || {
			echo "setup: could not install the npm packages of $node" >&2
			exit 1
		}
		copy $node/node_modules "$cache/$key.new"
		mv "$cache/$key.new" "$cache/$key"
	fi
	touch "$node/node_modules/.$key"
done

go mod download
GOWORK=off go -C test mod download
GOWORK=off go -C test/containers mod download
go -C deploy/dist mod download
go -C examples/super-stream mod download
go -C examples/amqp-1.0 mod download
GOWORK=off go -C test/clients/testdata/amqp10-suite mod download
# The upgrade tests build the released commits without a network, and those need other versions of some modules.
commits=$(sed -n 's/^\tRelease[0-9]* = "\([0-9a-f]*\)".*/\1/p' test/harness/released.go)
for commit in ${commits:?test/harness/released.go names no release}; do
	released=$(mktemp -d)
	git archive "$commit" go.mod go.sum | tar -x -C "$released"
	go -C "$released" mod download
	rm -r "$released"
done
# The client libraries' own test suites run in copies of their modules, so fetch their dependencies.
for client in rabbitmq/amqp091-go rabbitmq/rabbitmq-stream-go-client segmentio/kafka-go; do
	go -C "$(go -C test list -m -f '{{.Dir}}' github.com/$client)" mod download
done
watermill=$(sed -n 's/.*"\(github.com\/ThreeDotsLabs[^"]*\)".*/\1/p' test/clients/suite_test.go)
go mod download "$watermill"
go -C "$(go env GOMODCACHE)/$(sed 's/[A-Z]/!\L&/g' <<<"$watermill")" mod download
echo "setup: all test dependencies are installed"
