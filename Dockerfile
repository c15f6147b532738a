# A drop-in replacement for RabbitMQ's image, with the same ports, paths, environment
# variables and commands. Besides the static binary it contains CA certificates, BusyBox and Bash,
# because Compose files and CI services write their health checks as shell commands.
#
# `make dist` builds the same image without a container engine. It reads the chown command
# and the last stage from this file.
FROM golang:1.26-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends bash-static busybox-static ca-certificates
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
# Go embeds the commit in the binary. Disable that if .git is missing or incomplete,
# as in a worktree.
RUN git rev-parse HEAD || go env -w GOFLAGS=-buildvcs=false
RUN CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /leveret ./cmd/leveret \
 && deploy/rootfs.sh /leveret /bin/busybox /rootfs
# 999 is the user rabbitmq in RabbitMQ's image, so a volume's ownership works for both images.
# Root runs the programs, so they must not belong to that user.
RUN chown -R 999:999 /rootfs/etc/rabbitmq /rootfs/var/lib/rabbitmq /rootfs/var/log/rabbitmq

# There is no USER: the binary starts as root, takes over the volume and switches to user 999.
FROM scratch
COPY --from=build /rootfs /
ENV PATH=/usr/local/bin:/bin HOME=/var/lib/rabbitmq RABBITMQ_HOME=/opt/rabbitmq
VOLUME /var/lib/rabbitmq
EXPOSE 1883 5551 5552 5671 5672 8883 9092 9093 15671 15672 15673 15674 15675 15676 15691 15692 25672 61613 61614
STOPSIGNAL SIGTERM
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["rabbitmq-server"]
