# make help lists the targets.
GO            ?= go
# The same settings for everything, so that each package is compiled once. Leaving out DWARF saves
# a tenth of the time. Stack traces and profiles do not need it; for a debugger, use go build.
export GOFLAGS     := $(shell $(GO) env GOFLAGS) -trimpath -gcflags=all=-dwarf=false -ldflags=-w
export CGO_ENABLED := 0
STATICCHECK   := honnef.co/go/tools/cmd/staticcheck@v0.8.2
# Buf's own build: compiling it takes longer than all of distlock.
BUF           := buf-bin==1.75.0
PROTOC_GEN_GO := google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
PROTOC_GRPC   := google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2
TOOLS         := $(CURDIR)/.tools
BUF_INSTALLED := $(TOOLS)/$(subst ==,-,$(BUF))
LEASES        ?= 100000

SCHEMATHESIS  := schemathesis==4.32.5
BENCHSTAT     := golang.org/x/perf/cmd/benchstat@v0.0.0-20260908200009-22c9c6c9d4da
BENCH         ?= .
BENCHED       ?= ./lease/... ./transport ./internal/replica
COUNT         ?= 6
# What to compare with: the last commit, or the one before where nothing has changed since.
BASE          ?= $(shell git diff --quiet HEAD && echo HEAD~1 || echo HEAD)
SCALE         ?= 1000000

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "%-16s %s\n", $$1, $$2}'

.PHONY: build
build: ## build the distlock binary
	$(GO) build -o distlock ./cmd/distlock

.PHONY: test
test: ## run every test, and each exploration at its smallest size
	$(GO) test ./...

.PHONY: check
check: lint test ## what to run before a push

# Packages whose goroutines share memory. hashicorp/raft is left out, because it has races of its own.
RACE := ./client ./internal/bound ./internal/gateway ./internal/replica ./internal/replica/peer ./internal/server ./internal/supervise ./lease ./transport/...

# -cpu 1, because Go 1.26 gives all timers of a synctest bubble one race context: two threads that start
# expired timers at the same moment crash the detector. It finds races by missing synchronization, also on one thread.
.PHONY: race
race: ## look for data races (needs gcc); the test left out measures memory, which the detector takes too
	CGO_ENABLED=1 $(GO) test -race -vet=off -cpu 1 -timeout 30m -gcflags=github.com/hashicorp/raft=-race=false -skip '^TestWhoMayNothingCostsLittle$$' $(RACE)

.PHONY: promises
promises: ## check that data, programs and clients of every release keep working (needs the history, and python3-grpcio)
	$(GO) test -tags promises -count=1 ./internal/test/promises

# SHORT=-short plays 200 rounds of random pauses instead of 1,000.
SHORT ?=

.PHONY: stores
stores: ## hold the guards against real PostgreSQL, MariaDB and Redis, and bench beside Redis and etcd (needs postgresql, mariadb-server, redis-server, etcd-server, python3-grpcio, python3-psycopg2, python3-redis)
	cd internal/test/storetest && $(GO) mod tidy # the core's requirements are this module's too
	cd internal/test/storetest && $(GO) vet ./... && $(GO) test -vet=off -count=1 -timeout 15m $(SHORT) ./...

# Where the screenshots of docs/console.md go; none are made without it.
SHOTS ?=

.PHONY: console
console: ## look at the console with a real browser (needs Debian's chromium); SHOTS=docs/console makes the screenshots anew
	cd internal/test/consoletest && $(GO) mod tidy # the core's requirements are this module's too
	cd internal/test/consoletest && $(GO) vet ./... && \
	  bash -o pipefail -c "$(GO) test -vet=off -count=1 -v ./... $(if $(SHOTS),-run TestEverybodyCanUseIt -args -shots $(abspath $(SHOTS))) | grep -v '^=== '"

.PHONY: original
original: $(BUF_INSTALLED) ## drive the server from Python and buf curl (needs python3-grpcio, python3-grpc-tools)
	PATH=$(TOOLS):$$PATH $(GO) test -tags original -run "TestOriginalProtocol|TestPythonOverTLS|TestBufCurl" -v ./internal/test/e2e

RULES := docs/deploy/prometheus

.PHONY: alerts
alerts: ## check the rules for Prometheus, and make each alert fire by its fault (needs promtool, of Debian's prometheus)
	@command -v promtool >/dev/null || { echo "promtool is not there: install Debian's package prometheus, or Prometheus itself"; exit 1; }
	promtool check rules $(RULES)/alerts.yml
	promtool test rules $(RULES)/alerts_test.yml
	$(GO) test -tags alerts -count=1 -run TestEveryAlertFires ./internal/server

.PHONY: lint
lint: ## gofmt, vet, staticcheck
	@test -z "$$(gofmt -l .)" || { echo "gofmt -w these:"; gofmt -l .; exit 1; }
	$(GO) vet -tags alerts,original,promises,upgrade ./...
	GOGC=300 $(GO) run $(STATICCHECK) ./...

.PHONY: elsewhere
elsewhere: ## check the types for macOS and Windows: the client and in-memory servers are to build there
	$(GO) run ./internal/test/elsewhere darwin windows

.PHONY: python
python: build ## build the Python client, and test it with Debian's gRPC and the current one (needs python3-grpcio, python3-pytest, python3-redis, python3-venv, redis-server)
	client/python/check.sh $(TOOLS)/python-client $(CURDIR)/distlock

.PHONY: conformance
conformance: ## run the suite for clients against PROGRAM, which cannot do what WITHOUT says (see client/conformance/README.md)
	$(GO) test -count=1 -v ./client/conformance $(if $(PROGRAM),-args -program "$(PROGRAM)" -without "$(WITHOUT)")

$(BUF_INSTALLED):
	python3 -m venv $(TOOLS)/buf-venv
	$(TOOLS)/buf-venv/bin/pip install -q --disable-pip-version-check $(BUF)
	ln -sf buf-venv/bin/buf $(TOOLS)/buf
	touch $@

.PHONY: generate
generate: $(BUF_INSTALLED) ## generate the code of the protocols (needs python3-venv)
	GOBIN=$(TOOLS) $(GO) install $(PROTOC_GEN_GO)
	GOBIN=$(TOOLS) $(GO) install $(PROTOC_GRPC)
	cd proto && PATH=$(TOOLS):$$PATH buf lint
	cd proto && PATH=$(TOOLS):$$PATH buf generate
	client/python/generate.sh $(TOOLS)/python-generate

.PHONY: check-generated
check-generated: generate ## fail when the generated code is not up to date
	@test -z "$$(git status --porcelain proto client/python/src)" || { git --no-pager diff proto client/python/src; echo "run 'make generate' and commit"; exit 1; }

EXAMPLES   ?= 50
# Of the examples; none for others each time.
SEED       ?=
OPENAPI_AT ?= 127.0.0.1:7900

.PHONY: openapi
openapi: build ## ask a server by HTTP what its OpenAPI document has, and what it has not: EXAMPLES times each call (needs python3-venv)
	test -x $(TOOLS)/python/bin/schemathesis || { python3 -m venv $(TOOLS)/python && $(TOOLS)/python/bin/pip install -q --no-compile $(SCHEMATHESIS); }
	./distlock --in-memory --address 127.0.0.1 --port 0 --http-address $(OPENAPI_AT) --audit-log /dev/null --log-level error & pid=$$!; \
	  cd $(TOOLS)/python && PYTHONPATH=$(CURDIR)/internal/gateway/testdata SCHEMATHESIS_HOOKS=schemathesis_hooks PYTHONDONTWRITEBYTECODE=1 \
	  bin/schemathesis run http://$(OPENAPI_AT)/openapi.json \
	    --wait-for-schema 30 $(if $(SEED),--seed $(SEED)) --max-examples $(EXAMPLES) --request-timeout 10 \
	    --checks not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,negative_data_rejection,unsupported_method; \
	  code=$$?; kill $$pid; wait $$pid; exit $$code

# The last commit of level 1, which everything newer must be able to replace.
OLD ?= 6658922

.PHONY: upgrade
upgrade: ## run the build of OLD beside this one, and upgrade a cluster under load in both orders
	rm -rf .bench/old && mkdir -p .bench/old
	git archive $(OLD) | tar x -C .bench/old
	cd .bench/old && CGO_ENABLED=0 $(GO) build -trimpath -o distlock-old ./cmd/distlock
	$(GO) test -tags upgrade ./internal/test/e2e -v -timeout 20m -run '^TestUpgrade' -args -old $(CURDIR)/.bench/old/distlock-old

# Time for all explorations together; a release needs two hours. ONLY chooses some by name.
BUDGET ?= 2h
ONLY   ?=

.PHONY: explore
explore: ## look for faults with random schedules, for BUDGET
	$(GO) run ./internal/test/explorer -budget $(BUDGET) -run '$(ONLY)'

.PHONY: explored
explored: ## fail unless the explorations have passed for this tree
	$(GO) run ./internal/test/explorer -check

.PHONY: believe
believe: ## compare what clients believe with what servers have, under faults, for BUDGET
	$(GO) run ./internal/test/explorer -budget $(BUDGET) -run '^believe$$'

.PHONY: hostile
hostile: ## attack servers as one peer can, for BUDGET
	$(GO) run ./internal/test/explorer -budget $(BUDGET) -run '^hostile'

.PHONY: mutants
mutants: ## plant each known bug, and run the tests that must catch it; an interrupted run continues
	$(GO) run ./internal/test/mutants $(MUTANTS)

.PHONY: bench
bench: ## run the Go benchmarks matching BENCH here and at BASE, and compare them
	rm -rf .bench && mkdir .bench && git worktree prune && git worktree add --detach .bench/base $(BASE)
	cd .bench/base && $(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -count $(COUNT) $(BENCHED) | tee ../before.txt
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -count $(COUNT) $(BENCHED) | tee .bench/after.txt
	git worktree remove --force .bench/base
	$(GO) run $(BENCHSTAT) .bench/before.txt .bench/after.txt

# Time for each measurement of compare.
EACH ?= 10s

.PHONY: compare
compare: build ## measure beside Redis and etcd, EACH at a time, and make the plot and the table of docs/performance.md anew (needs redis-server, etcd-server)
	mkdir -p .bench
	cd internal/test/storetest && $(GO) mod tidy # the core's requirements are this module's too
	cd internal/test/storetest && TMPDIR=$(CURDIR)/.bench $(GO) run ./compare -distlock $(CURDIR)/distlock -docs $(CURDIR)/docs \
	  -results $(CURDIR)/.bench/comparison.json -duration $(EACH)

.PHONY: memory
memory: build ## the memory of LEASES leases with a lock each that are held in peace, in memory and durable
	for kept in "--in-memory" "--data-dir"; do \
	  dir=$$(mktemp -d); [ $$kept = --in-memory ] || kept="$$kept $$dir"; \
	  ./distlock --run-async $$kept --address 127.0.0.1 --port 50151 --http-address none --metrics-address localhost:50152 --pprof --log-level error & pid=$$!; sleep 25; \
	  ./distlock bench keepalive --no-echo --endpoints localhost:50151 --metrics http://localhost:50152/metrics \
	    --leases $(LEASES) --ttl 20m --every 10m --duration 40s 2>/dev/null | grep "bytes of"; \
	  code=$$?; kill $$pid; wait $$pid; rm -rf $$dir; [ $$code = 0 ] || exit $$code; \
	done

.PHONY: scale
scale: build ## keep SCALE leases with a lock each alive from 100 connections; the cost of a lock among many
	$(GO) test -run '^$$' -bench AcquireRelease -benchmem ./lease/machine
	dir=$$(mktemp -d); ./distlock --run-async --data-dir $$dir --port 50151 --metrics-address localhost:50152 --pprof & pid=$$!; sleep 1; \
	  ./distlock bench keepalive --no-echo --endpoints localhost:50151 --metrics http://localhost:50152/metrics \
	    --leases $(SCALE) --connections 100 --ttl 30s --every 20s --duration 60s; \
	  code=$$?; kill $$pid; wait $$pid; rm -rf $$dir; exit $$code
