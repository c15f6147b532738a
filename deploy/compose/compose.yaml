# A three-node cluster behind HAProxy. It has no default secrets. In this directory, run:
#
#   (umask 077; printf 'LEVERET_PASSWORD=%s\nLEVERET_COOKIE=%s\n' $(openssl rand -hex 16) $(openssl rand -hex 32) >.env)
#   docker compose up -d --wait
name: leveret-cluster

x-node: &node
  image: ${LEVERET_IMAGE:-leveret:0.1.0}
  environment:
    RABBITMQ_DEFAULT_USER: ${LEVERET_USER:-admin}
    RABBITMQ_DEFAULT_PASS: ${LEVERET_PASSWORD:?set it to the password of the first user}
    RABBITMQ_ERLANG_COOKIE: ${LEVERET_COOKIE:?set it to a long random string}
    RABBITMQ_ENABLED_PLUGINS: rabbitmq_stream
    LEVERET_HOST: ${LEVERET_HOST:-localhost} # the name by which stream clients reach HAProxy
  healthcheck:
    test: [CMD, rabbitmq-diagnostics, -q, check_running]
    interval: 5s
    timeout: 10s
    start_period: 10m # recovering a large backlog can take minutes
  restart: unless-stopped
  stop_grace_period: 30s
  ulimits:
    nofile: 65536

services:
  # A node's name is rabbit@HOSTNAME, and it must not change while the node is a member of the cluster.
  rabbit1:
    <<: *node
    hostname: rabbit1
    volumes:
      - rabbit1:/var/lib/rabbitmq
      - ./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro
  rabbit2:
    <<: *node
    hostname: rabbit2
    volumes:
      - rabbit2:/var/lib/rabbitmq
      - ./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro
  rabbit3:
    <<: *node
    hostname: rabbit3
    volumes:
      - rabbit3:/var/lib/rabbitmq
      - ./rabbitmq.conf:/etc/rabbitmq/rabbitmq.conf:ro

  haproxy:
    image: haproxy:lts
    ports:
      - "5552:5552"
      - "5672:5672"
      - "15672:15672"
    volumes:
      - ./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
    restart: unless-stopped
    ulimits:
      nofile: 65536

volumes:
  rabbit1:
  rabbit2:
  rabbit3:
