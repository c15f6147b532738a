# "make run" starts a broker, "make test" needs only Go, and "make help" lists all targets.
GO ?= go
FUZZTIME ?= 30s
SOAK ?= 10m
FOR ?= 1h
KINDS ?=
SEED ?= 0
RATE ?= 300
NODES ?= 3
SEEDS ?= 1000
SIM ?= PowerCuts|IdleGroupUnderFaults|TestOperations|TestStreams|TestArchivedStreams
AGAINST ?= bb65c89
ROUNDS ?= 3
SCALE ?= 1
SCALE_NODES ?= 15
SCALE_QUEUES ?= 50000

# Everything except "make build", releases and benchmarks is compiled with the flags in this script.
QUICK = test/go.sh
TEST = $(QUICK) test
# The suites in test/ are a module of their own, which keeps their tools out of users' builds.
SUITE = $(TEST) -C test -count=1
# The suites that run the broker inside the test process. So does ./login, which has its own target for the
# race detector.
IN_PROCESS = ./amqp10 ./bench ./conformance ./conversion ./management ./mqtt ./shovels ./stomp

help: ## list the targets
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 14

build: ## build the optimized static binary, bin/leveret
	@test ! -L bin/leveret || rm bin/leveret
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/leveret ./cmd/leveret

quick: ## build bin/quick/leveret without PGO and debug information; bin/leveret links to it until "make build"
	$(QUICK) build -o bin/quick/leveret ./cmd/leveret
	@test -e bin/leveret || ln -s quick/leveret bin/leveret

run: quick ## start a broker with its data in ./data and AMQP on port 5672
	bin/quick/leveret server --data-dir ./data

cluster: quick ## start a three-node cluster with its data in ./data/cluster
	@test/cluster.sh

test: ## unit tests and recorded conformance sessions; needs only Go
	$(TEST) -short -timeout 10m ./...
	$(SUITE) -short -timeout 10m ./login $(IN_PROCESS)

lint: ## gofmt, go vet, staticcheck, import rules, the released API and doc links; needs only Go
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo 'gofmt would change the files above'; exit 1; }
	$(QUICK) vet -tags integration ./...
	$(QUICK) vet -C test ./...
	$(QUICK) tool -C test staticcheck -tags integration github.com/leveretmq/leveret/...
	$(SUITE) -timeout 10m ./lint ./systems

test-race: ## all unit tests and simulations at full size with the race detector; needs a C compiler
	$(TEST) -race -timeout 20m ./...
	$(SUITE) -race -short -timeout 20m $(IN_PROCESS)

test-e2e: disks logins systems clients kafka migration links nodes archive ui kill ## all suites with real processes; needs root and "make setup"

ci: test setup lint test-race quick-sim test-e2e ## everything that CI runs

setup: ## install the Debian and npm packages that test-e2e needs (as root)
	test/setup.sh

conformance: ## replay the sessions recorded from RabbitMQ against Leveret
	$(SUITE) -timeout 5m ./conformance

oracle: ## replay them against RabbitMQ, which is downloaded but not installed
	test/conformance/oracle.sh -timeout 10m

disks: ## full disks on tmpfs, xfs and btrfs (as root)
	$(TEST) -count=1 -v -tags integration -timeout 10m -run 'RealFilesystems|TestUnshare|FullBtrfs' ./persistence ./server

logins: ## the authentication backends, including a real OpenLDAP server, with the race detector
	$(SUITE) -race -timeout 10m ./login

clients: ## real client libraries, the examples, the CLI tools, and the packages and image (as root)
	$(SUITE) -timeout 15m -exec $(CURDIR)/test/loopback-only.sh ./clients
	$(SUITE) -timeout 15m ./ctl ./deploy

kafka: ## real Kafka clients, streamz, franz-go's own tests and the pipeline example (as root)
	$(SUITE) -timeout 15m -parallel 4 -exec $(CURDIR)/test/loopback-only.sh ./kafka

migration: ## migrate from RabbitMQ and back by the manual's steps, and compare logins with it
	$(SUITE) -v -timeout 10m ./migration

migration-full: ## migrate 200 queues and a million messages from RabbitMQ 4 under load, and follow the manual with it
	$(SUITE) -v -timeout 30m -parallel 1 -run TestMigration ./migration -queues=200 -messages=1000000 -page-rabbitmq4

links: ## shovels and federation to and from RabbitMQ 4.2 (as root)
	test/rabbitmq4.sh >/dev/null
	$(SUITE) -timeout 10m -parallel 8 -exec $(CURDIR)/test/loopback-only.sh ./links

nodes: ## clusters of real processes that are frozen, partitioned, killed and upgraded (as root)
	$(SUITE) -timeout 25m -parallel 4 -short ./cluster

archive: ## the archive and the export, with SeaweedFS and DuckDB (as root)
	$(SUITE) -timeout 15m -parallel 16 -exec $(CURDIR)/test/loopback-only.sh ./archive

archive-5gb: ## write 5 GB through 100 MB of local retention while leaders and the store fail (as root)
	$(SUITE) -timeout 0 -v -exec $(CURDIR)/test/loopback-only.sh -run TestCluster ./archive -total-mb=5000 -local-mb=100 -kills=16

faults: ## an hour of faults and operator commands on a cluster under load (FOR, KINDS, SEED, RATE, NODES)
	$(SUITE) -timeout 0 -run 'TestFaults$$' -v ./cluster -for=$(FOR) -kinds='$(KINDS)' -seed=$(SEED) -rate=$(RATE) -nodes=$(NODES)

sim: ## simulate power cuts and operator commands in one process (SEEDS, SIM)
	$(TEST) -count=1 -timeout 0 -run '$(SIM)' -v ./cluster/quorum -seeds=$(SEEDS)

scale: ## simulate a large cluster in one process and print its costs (SCALE_NODES, SCALE_QUEUES)
	$(TEST) -count=1 -timeout 0 -run 'TestScale$$' -v ./server -scale-quiet=30s \
		-scale-nodes=$(SCALE_NODES) -scale-queues=$(SCALE_QUEUES)

quick-sim: ## 200 seeds of the queue simulations, 60 of the stream simulation, the work queue model and the quick mutants
	$(TEST) -count=1 -timeout 10m -run 'PowerCuts|TestOperations|IdleGroupUnderFaults' ./cluster/quorum -seeds=200
	$(TEST) -count=1 -timeout 10m -run TestStreams ./cluster/quorum -seeds=60
	$(TEST) -count=1 -timeout 10m -run TestArchivedStreams ./cluster/quorum -seeds=20
	$(TEST) -count=1 -timeout 10m -run TestWorkModel ./queue -work-seeds=400
	$(SUITE) -timeout 10m ./mutants

mutants: ## mutation tests: break each safety rule of the cluster and check that a test fails
	$(SUITE) -timeout 0 -v ./mutants -all

ui: ## type-check the management UI and test it in a browser
	$(SUITE) -timeout 15m -parallel 4 ./browser

systems: ## tests for Windows under Wine and for 32-bit ARM under qemu
	test/systems/run.sh

kill: ## kill -9 under load, restarts, upgrades of old data, and a short soak test
	$(SUITE) -timeout 15m ./crash ./soak ./harness/...

crash: ## the long crash tests: 1,000 kills, and a power cut at every file system call
	LEVERET_CRASH=all $(TEST) -count=1 -timeout 60m -run Crash ./persistence ./server
	LEVERET_KILL_ROUNDS=1000 $(SUITE) -v -timeout 120m -run TestKill ./crash

soak: ## churn connections and queues for SOAK, then check for lost messages and leaks
	LEVERET_SOAK=$(SOAK) $(SUITE) -v -timeout 24h ./soak

fuzz: ## run every fuzz target for FUZZTIME
	@grep -rno --include=*_test.go '^func Fuzz[A-Za-z0-9_]*' . | sed -E 's|/[^/]*:[0-9]+:func | |' | while read -r dir target; do \
		$(GO) test -C "$$dir" -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) </dev/null || exit 1; done

bench: build ## benchmark Leveret against RabbitMQ 4.2.5, NATS 2.15, Mosquitto and the commit AGAINST (ROWS selects rows)
	$(GO) build -C test -o ../bin/bench ./bench
	bin/bench -rabbitmq "$$(test/rabbitmq4.sh)" -nats "$$(test/nats.sh)" -against '$(AGAINST)' -rows '$(ROWS)' \
		-mosquitto "$$(command -v mosquitto)"

bench-streams: build ## benchmark the stream protocol against RabbitMQ, as root (ROWS, ROUNDS, SCALE, RABBITMQ=no)
	$(GO) build -C test -o ../bin/bench ./bench
	test/loopback-only.sh bin/bench -streams -rows '$(ROWS)' -runs $(ROUNDS) -scale $(SCALE) -against '$(AGAINST)' \
		$(if $(filter no,$(RABBITMQ)),-no-rabbitmq,-rabbitmq "$$(test/rabbitmq4.sh)")

profile: build ## regenerate the profile for profile-guided optimization
	$(GO) build -C test -o ../bin/bench ./bench
	test/profile.sh

screenshots: ## save screenshots of every page of the management UI in screenshots/
	LEVERET_SCREENSHOTS=$(CURDIR)/screenshots $(SUITE) -timeout 30m -tags screenshots -run Screenshots ./browser

generate: ## regenerate the method codecs and the CLI reference
	$(GO) generate ./...

dist: ## build archives for all systems, packages, the image and manifests in dist/
	$(GO) run -C deploy/dist . -out $(CURDIR)/dist

release: ## build dist/ for VERSION, with release notes and a bill of materials
	@test -n "$(VERSION)" || { echo 'VERSION is missing; for example: make release VERSION=0.1.0'; exit 1; }
	$(GO) run -C deploy/dist . -out $(CURDIR)/dist -release -version $(VERSION)

clean: ## remove build output
	rm -rf bin dist test/clients/node*/node_modules test/kafka/kafkajs/node_modules test/browser/types/node_modules test/browser/axe/node_modules

.NOTPARALLEL:
.PHONY: help build quick run cluster test lint test-race test-e2e ci setup conformance oracle disks logins clients \
	kafka migration migration-full nodes faults sim quick-sim mutants ui systems kill crash soak fuzz bench bench-streams profile screenshots \
	generate dist release clean archive archive-5gb scale links
