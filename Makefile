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
COMBINATIONS ?= 20000
SIM ?= PowerCuts|IdleGroupUnderFaults|TestOperations|TestStreams|TestArchivedStreams
AGAINST ?= 5a9d9d8b
ROUNDS ?= 0
SCALE ?= 1
SCALE_NODES ?= 15
SCALE_QUEUES ?= 50000
BASE ?= @{upstream}
# Without BASE or an upstream branch, ci-full runs only the mutants of uncommitted changes.
MUTANTS_BASE = $(if $(filter file,$(origin BASE)),$(shell git rev-parse -q --verify '$(BASE)' 2>/dev/null || echo HEAD),$(BASE))
COUNT ?= 0
TIER ?= ci

# Everything except "make build", releases and benchmarks is compiled with the flags in this script.
QUICK = test/go.sh
TEST = $(QUICK) test
# The suites in test/ are a module of their own, which keeps their tools out of users' builds.
SUITE = $(TEST) -C test -count=1
# The commands of the targets that call test/ci.sh are in test/ci/table.go.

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

test: ## unit tests, recorded sessions and clusters in virtual time; needs only Go
	@test/ci.sh $@

lint: ## gofmt, go vet, staticcheck, import rules, the released API and doc links; needs Go and the Git history
	@test/ci.sh $@

test-race: ## concurrent packages and virtual clusters with the race detector; needs a C compiler
	@test/ci.sh $@

test-e2e: ## real clients, kill -9, upgrades, the CLI tools and the browser; needs root and "make setup"
	@test/ci.sh $@

ci: ## everything that CI runs
	@.ci/run

ci-full: ## "make ci", all remaining tests, and the mutants that changed since BASE; must pass before a release
	@.ci/run ci-full

full-sim: ## the part of ci-full in virtual time: full sizes, more seeds and more race detection, two rows at a time
	@test/ci.sh $@

full-e2e: ## the part of ci-full in real time, and the mutants that changed since BASE; needs root and "make setup"
	LEVERET_BASE='$(MUTANTS_BASE)' test/ci.sh $@

stress: ## repeat the tests that changed since BASE, or those of PKG and RUN, under CPU load (COUNT)
	@test/ci.sh stress -base='$(BASE)' -pkg='$(PKG)' -run='$(value RUN)' -count=$(COUNT)

coverage: ## statement coverage of each package, including real processes (TIER: ci, ci-full or a target)
	@test/ci.sh coverage $(TIER)

containers: ## the release image under Podman, with Compose and Testcontainers (as root)
	@test/ci.sh $@

unprivileged: ## "make test" in a source archive, as the user nobody and with a long TMPDIR (as root)
	@test/ci.sh $@

setup: ## install the Debian and npm packages that test-e2e needs (as root)
	@test/ci.sh $@

conformance: ## replay the sessions recorded from RabbitMQ against Leveret
	$(SUITE) -timeout 5m ./conformance

oracle: ## replay them against RabbitMQ, which is downloaded but not installed
	test/conformance/oracle.sh -timeout 10m

disks: ## full disks on tmpfs, ext4, xfs and btrfs, which the kernel must support (as root)
	@test/ci.sh $@

logins: ## the authentication backends, including OpenLDAP and Samba, with the race detector
	@test/ci.sh $@

clients: ## real client libraries, the examples, the CLI tools, and the packages and image (as root)
	@test/ci.sh $@

kafka: ## real Kafka clients, streamz, the tests of franz-go and kafka-go, and the pipeline example (as root)
	@test/ci.sh $@

migration: ## migrate from RabbitMQ and back by the manual's steps, and compare logins with it
	@test/ci.sh $@

migration-full: ## migrate 200 queues and a million messages from RabbitMQ 4 under load, and follow the manual with it
	$(SUITE) -v -timeout 30m -parallel 1 -run TestMigration ./migration -queues=200 -messages=1000000 -page-rabbitmq4

links: ## shovels and federation to and from RabbitMQ 4.2 (as root)
	test/rabbitmq4.sh >/dev/null
	@test/ci.sh $@

nodes: ## every cluster scenario on real processes, which are frozen, partitioned, killed and upgraded (as root)
	$(SUITE) -timeout 45m -parallel 2 -short ./cluster -processes

archive: ## the archive and the export, with SeaweedFS and DuckDB (as root)
	@test/ci.sh $@

archive-5gb: ## write 5 GB through 100 MB of local retention while leaders and the store fail (as root)
	$(SUITE) -timeout 0 -v -exec $(CURDIR)/test/loopback-only.sh -run TestCluster ./archive -total-mb=5000 -local-mb=100 -kills=16

faults: ## an hour of faults and operator commands on a cluster under load (FOR, KINDS, SEED, RATE, NODES)
	$(SUITE) -timeout 0 -run 'TestFaults$$' -v ./cluster -processes -for=$(FOR) -kinds='$(KINDS)' -seed=$(SEED) -rate=$(RATE) -nodes=$(NODES)

combinations: ## account for every message in random combinations of features (COMBINATIONS, SEED, WITH)
	$(SUITE) -timeout 0 ./combination -seed=$(SEED) -seeds=$(COMBINATIONS) -with='$(WITH)'

sim: ## simulate power cuts and operator commands in one process (SEEDS, SIM)
	$(TEST) -count=1 -timeout 0 -run '$(SIM)' -v ./cluster/quorum -seeds=$(SEEDS)

scale: ## simulate a large cluster in one process and print its costs (SCALE_NODES, SCALE_QUEUES)
	$(TEST) -count=1 -timeout 0 -run 'TestScale$$' -v ./server -scale-quiet=30s \
		-scale-nodes=$(SCALE_NODES) -scale-queues=$(SCALE_QUEUES)

quick-sim: ## every fault kind in virtual time, and more seeds of the queue and stream simulations
	@test/ci.sh $@

mutants: ## all mutation tests, or those of RUN: break each safety rule and check that a test fails
	$(SUITE) -v -timeout 0 -parallel 2 -run 'TestMutants$$/$(value RUN)' ./mutants

ui: ## type-check the management UI and test it in a browser (needs root)
	@test/ci.sh $@

systems: ## tests for Windows under Wine and for 32-bit ARM under qemu
	@test/ci.sh $@

kill: ## kill -9 under load, restarts, upgrades of old data, and a short soak test
	@test/ci.sh $@

crash: ## the long crash tests: 1,000 kills, and a power cut at every file system call
	LEVERET_CRASH=all $(TEST) -count=1 -timeout 60m -run Crash ./persistence ./server
	LEVERET_KILL_ROUNDS=1000 $(SUITE) -v -timeout 120m -run TestKill ./crash

soak: ## churn connections and queues for SOAK, then check for lost messages and leaks
	LEVERET_SOAK=$(SOAK) $(SUITE) -v -timeout 24h ./soak

fuzz: ## run every fuzz target for FUZZTIME
	@grep -rno --include=*_test.go '^func Fuzz[A-Za-z0-9_]*' . | sed -E 's|/[^/]*:[0-9]+:func | |' | while read -r dir target; do \
		$(TEST) -C "$$dir" -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) </dev/null || exit 1; done

# The peers run in a network namespace, because RabbitMQ's stream replicas listen on all interfaces. AGAINST is
# built before, because it may have to download modules.
BENCH_WITH_PEERS = nats=$$(test/nats.sh) && $(if $(filter no,$(RABBITMQ)),,rabbitmq=$$(test/rabbitmq4.sh) &&) \
	test/loopback-only.sh bin/bench -nats "$$nats" -mosquitto "$$(command -v mosquitto)" \
	$(if $(filter no,$(RABBITMQ)),-no-rabbitmq,-rabbitmq "$$rabbitmq")

bench: build ## compare with the commit AGAINST, and as root with RabbitMQ, NATS and Mosquitto (ROWS, ROUNDS, SCALE, PEERS=no)
	$(GO) build -C test -o ../bin/bench ./bench
	$(if $(AGAINST),test/build-commit.sh '$(AGAINST)')
	$(if $(filter no,$(PEERS)),bin/bench -no-rabbitmq,$(BENCH_WITH_PEERS)) \
		-against '$(AGAINST)' -rows '$(ROWS)' -runs $(ROUNDS) -scale $(SCALE)

bench-streams: ## "make bench" for the stream protocol (also RABBITMQ=no)
	@$(MAKE) bench ROWS='$(or $(ROWS),streams)'

profile: build ## regenerate the profile for profile-guided optimization
	$(GO) build -C test -o ../bin/bench ./bench
	test/profile.sh

screenshots: ## save screenshots of every page of the management UI in screenshots/
	LEVERET_SCREENSHOTS=$(CURDIR)/screenshots $(SUITE) -timeout 30m -tags screenshots -run Screenshots ./browser

generate: ## regenerate the method codecs and the reference pages
	$(QUICK) generate ./...

dist: ## build archives for all systems, packages, wheels, npm packages, the image and manifests in dist/
	$(GO) run -C deploy/dist . -out $(CURDIR)/dist

release: ## build dist/ for VERSION, with release notes and a bill of materials
	@test -n "$(VERSION)" || { echo 'VERSION is missing; for example: make release VERSION=0.1.0'; exit 1; }
	$(GO) run -C deploy/dist . -out $(CURDIR)/dist -release -version $(VERSION)

clean: ## remove build output
	rm -rf bin dist test/clients/node*/node_modules test/kafka/node/node_modules test/browser/types/node_modules test/browser/axe/node_modules \
		test/deploy/node/node_modules

.NOTPARALLEL:
.PHONY: help build quick run cluster test lint test-race test-e2e ci setup conformance oracle disks logins clients \
	kafka migration migration-full nodes faults sim quick-sim mutants ui systems kill crash soak fuzz bench bench-streams profile screenshots \
	generate dist release clean archive archive-5gb scale links ci-full full-sim full-e2e stress coverage unprivileged combinations containers
