# Development commands. `make` alone lists them.
.DEFAULT_GOAL := help
PYTHON ?= $(or $(shell command -v python3 >/dev/null && python3 tools/interpreter.py),$(error $(NO_PYTHON)))
NO_PYTHON = no usable Python$(shell command -v python3 >/dev/null || echo '. Install Python 3.14, for example with uv: uv python install 3.14 --default')
BIN := .venv/bin
PIP := $(BIN)/pip install --quiet --disable-pip-version-check --constraint constraints.txt
# uv takes seconds for what takes pip a minute, but does not know pip's settings.
define install
$(PIP) uv
$(BIN)/uv pip install --quiet --python $(BIN)/python --constraint constraints.txt --editable '$(1)' \
	|| $(PIP) --editable '$(1)'
endef
# A .venv is replaced if its creation has failed, or if its interpreter is gone or too old.
IS_USABLE := import pip, sys; sys.exit(sys.version_info < (3, 14))
NEW_VENV := $(shell test -x $(BIN)/pip && $(BIN)/python -c '$(IS_USABLE)' 2>/dev/null || echo venv)
export PYBERNETES_DATA_DIR ?= $(CURDIR)/.pybernetes
# Compiled once, not by each of the hundreds of processes that tests and clusters start.
export PYTHONDONTWRITEBYTECODE :=
# Empty: 1 for a new cluster (3 in `make demo`), otherwise what the cluster had.
STORES ?=
# Empty: 2 for a new cluster, otherwise what the cluster had.
NODES ?=
# Empty: auto for a new cluster, otherwise what the cluster had.
RUNTIME ?=
# Empty: the default of `pybernetes up` for a new cluster, otherwise what the cluster had.
TRANSPORT ?=
DEFAULT_TRANSPORT = $$($(BIN)/python -c 'from pybernetes.cluster import settings; print(settings.DEFAULTS.transport)')
# For a command that starts services by hand, which would otherwise use h2.
WITH_TRANSPORT = PYBERNETES_TRANSPORT=$(or $(TRANSPORT),$(PYBERNETES_TRANSPORT),$(DEFAULT_TRANSPORT))
# Empty: isolated for a new cluster, otherwise what the cluster had.
ROOTLESS_NETWORK ?=
# Empty: always for a new cluster, otherwise what the cluster had.
IMAGES ?=
# 1, true, 0 or false. Empty: 1 for a new cluster, otherwise what the cluster had.
STRICT ?=
STRICT_FLAG_1 = --strict
STRICT_FLAG_true = --strict
STRICT_FLAG_0 = --no-strict
STRICT_FLAG_false = --no-strict
STRICT_FLAG = $(if $(STRICT),$(or $(STRICT_FLAG_$(STRICT)),$(error STRICT must be true or false (or 1 or 0))))
SEEDS ?= 1-10
OF ?= store
# Empty: `make differential` compares every part whose reference is installed.
PART ?=
PODS ?= 3000
# Empty: `make chaos` runs on one machine.
MACHINES ?=
SECONDS ?= $(if $(MACHINES),12,60)
SEED ?= 1
MINUTES ?= 10
OVERLOAD_MINUTES ?= 5
STORE ?= ours
KUBE_APISERVER ?= kube-apiserver
PROOT ?= proot
# Empty: `make bench-api` runs one API server worker for each core.
WORKERS ?=
# Long tests wait for programs and for seconds to pass: two cores keep up with so many.
LANES ?= 5
PYTEST_LANES = $(BIN)/pytest -q --numprocesses $(LANES) --dist loadgroup --no-loadscope-reorder \
	--durations-file=dist/durations.json
# Set by CI: a few failed long tests run once more, and are reported as flaky if they pass.
RERUN ?=
# Empty: all long tests. 2/3 is the second of three parts of about equal duration.
SHARD ?=
# Set by CI: the core of the long tests runs beside the shard.
CORE ?=
# Empty: all long tests. Otherwise names of directories anywhere in tests/, such as 'store node*'.
AREA ?=
AREAS = $(foreach name,$(AREA),$(or $(shell find tests -type d -name '$(name)' -prune),$(error tests/ has no directory named $(name))))
MYPY_WORKERS ?= auto
# What `make coverage` runs; `tests` is all of `make test`, and the core.
TESTS ?= tests/unit tests/property tests/simulation tests/conformance

.PHONY: help setup clients upgrade proto fmt lint check test unit integration chaos interruptions robustness soak churn fuzz simulation imports up down status demo bench bench-api bench-network bench-store clean

help:  ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 14

setup: $(BIN)/.installed  ## create .venv with all dependencies

.PHONY: venv
venv:
	$(PYTHON) -m venv --clear .venv

# What a cluster needs, without the dependencies of the tests.
PROGRAM := $(BIN)/.program
$(PROGRAM): pyproject.toml constraints.txt $(NEW_VENV)
	$(call install,.)
	touch $@

$(BIN)/.installed: $(PROGRAM)
	$(call install,.[dev])
	touch $@

clients: setup  ## download kubectl and helm into .clients/bin, for the tests
	$(BIN)/python tools/clients.py

.PHONY: try-clients
try-clients: setup  ## like clients, but continue if the download fails
	@$(BIN)/python tools/clients.py || echo 'Continuing without the pinned kubectl and helm.'

upgrade: setup  ## upgrade all dependencies and rewrite constraints.txt
	$(BIN)/uv pip compile --quiet --upgrade --universal --python-version 3.14 --all-extras \
		--no-header --no-annotate --output-file constraints.txt pyproject.toml
	rm -rf .venv
	$(MAKE) setup

proto: setup  ## regenerate pybernetes/rpc, pybernetes/api and the descriptors from protos/
	bash tools/genproto.sh
	$(BIN)/python tools/genkube.py

.PHONY: docs
docs: setup  ## build the manual as a site, in dist/site
	$(PIP) --editable '.[docs]'
	$(BIN)/mkdocs build --strict

.PHONY: cli-docs
cli-docs: setup  ## regenerate docs/cli.md from the --help texts
	$(BIN)/python tools/cli_reference.py

.PHONY: dashboards
dashboards: setup  ## regenerate the Grafana dashboards from tools/dashboards/
	$(BIN)/python tools/dashboards

fmt: setup  ## format the code and apply lint fixes
	$(BIN)/ruff check --fix --quiet . || true
	$(BIN)/ruff format --quiet .

check: lint unit  ## lint and run the unit tests; every change must pass this

lint: setup  ## check formatting, lint, types, imports and generated code
	$(BIN)/ruff format --check --quiet .
	$(BIN)/ruff check --quiet .
	$(BIN)/mypy --num-workers $(MYPY_WORKERS)
	$(BIN)/mypy --num-workers $(MYPY_WORKERS) --config-file tools/mypy-darwin.toml
	$(BIN)/lint-imports
	bash tools/genproto.sh --check

CONSOLE_TOOLS := tools/console/node_modules
.PHONY: console-tools lint-console
console-tools: $(CONSOLE_TOOLS)/.installed  ## install Biome, TypeScript and axe with npm, to check the console

$(CONSOLE_TOOLS)/.installed: tools/console/package.json
	npm install --prefix tools/console --silent --no-package-lock --ignore-scripts
	touch $@

lint-console: console-tools  ## lint and type-check the console's JavaScript (FIX=1 also formats it)
	$(CONSOLE_TOOLS)/.bin/biome check $(if $(FIX),--write) --error-on-warnings --config-path tools/console pybernetes/console/static
	$(CONSOLE_TOOLS)/.bin/tsc --project tools/console

# Few of these tests wait, and each worker imports them all. None uses Hypothesis, whose plugin
# would still parse all our source.
test: LANES = 3
test: try-clients  ## run the quick tests, which touch every feature (LANES=3 workers)
	$(PYTEST_LANES) -m 'not long and not hosts' -p no:hypothesispytest --junitxml=dist/junit-quick.xml

.PHONY: test-long
test-long: try-clients  ## run all other tests; many need root, Docker or etcd (AREA=store for one area, SHARD=2/3 for a third, LANES=5 workers)
	$(PYTEST_LANES) -m 'long and not hosts' --junitxml=dist/junit-long.xml $(AREAS) \
		$(SHARD:%=--shard=%) $(if $(CORE),--with-core) $(if $(RERUN),--rerun-alone)

.PHONY: test-macos
test-macos: try-clients  ## run the tests of what works on macOS; on Linux, under an imitation (LANES=5 workers)
	CI= $(BIN)/python -m tests.support.without_linux pytest -q -m '' --numprocesses $(LANES) --dist loadfile @tests/macos.txt

.PHONY: coverage
coverage: try-clients  ## measure the branch coverage of each package, in child processes too (TESTS=tests/unit)
	rm -rf dist/coverage && mkdir -p -m 1777 dist/coverage
	$(BIN)/coverage run $(PYTEST_LANES) --durations-file=dist/coverage/durations.json \
		-m '(core or not long) and not hosts' $(TESTS); failed=$$?; \
	$(BIN)/coverage combine --quiet && $(BIN)/python tools/coverage_report.py && exit $$failed

.PHONY: test-hosts
test-hosts: clients  ## check firewalls, systemd, cgroup v2 and Docker in a Debian VM (as root; needs qemu, mmdebstrap and micromamba)
	CI=true $(BIN)/pytest -v -m hosts tests/hosts

unit: setup  ## run the tidy, unit and property tests (LANES=5 workers)
	$(PYTEST_LANES) tests/tidy tests/unit tests/property

integration: setup  ## run the integration tests, which start real processes
	$(BIN)/pytest -q tests/integration

.PHONY: browser
browser: clients  ## open the guestbook through its Ingress in headless Chromium
	$(BIN)/pytest -q tests/integration/workloads/guestbook_in_chromium.py

.PHONY: screenshots
screenshots: clients console-tools  ## save a picture of each view of the console in dist/screenshots (as root)
	mkdir -p dist/screenshots
	SCREENSHOTS=dist/screenshots $(BIN)/pytest -q tests/integration/console/test_page.py tests/integration/console/test_tasks.py

chaos: RUNTIME = process
chaos: setup  ## break the services and nodes of a new cluster under load, and reboot it (SEED=1 or 1-30 SECONDS=60 RUNTIME=process|docker TRANSPORT=h2|grpcio ROOTLESS_NETWORK=isolated), or its machines, as root (MACHINES=3 STORE=ours|etcd)
	$(BIN)/python -m tests.support$(if $(MACHINES),.machines).chaos --seeds $(SEED) --seconds $(SECONDS) --runtime $(RUNTIME) --plant '$(PLANT)' $(TRANSPORT:%=--transport %) \
		$(if $(MACHINES),--machines $(MACHINES) --store $(STORE),$(ROOTLESS_NETWORK:%=--rootless-network %))

interruptions: export PATH := $(CURDIR)/.clients/bin:$(PATH)
interruptions: clients  ## kill commands and processes at random instants, delete files, and check that nothing stays; needs root (SEEDS=1-10)
	$(BIN)/python -m tests.support.interrupted_clusters $(SEEDS)

robustness: setup  ## inject faults into the store under load; some need root (SEEDS=1-10 STORE=ours|etcd, and the clients' TRANSPORT=h2|grpcio)
	$(WITH_TRANSPORT) $(BIN)/python -m pybernetes.testing.robustness --store $(STORE) --seeds $(SEEDS)

soak: RUNTIME = process
soak: clients  ## check a cluster for crashes and leaks under a mixed workload, then under overload; 0 skips a phase (MINUTES=10 OVERLOAD_MINUTES=5 RUNTIME=process|docker TRANSPORT=h2|grpcio)
	$(BIN)/python -m tests.support.soak --minutes $(MINUTES) --overload-minutes $(OVERLOAD_MINUTES) --runtime $(RUNTIME) $(TRANSPORT:%=--transport %)

churn: RUNTIME = process
churn: setup  ## create and delete pods while killing the node agent; needs root (PODS=3000 RUNTIME=process)
	$(BIN)/python -m tests.support.pod_churn --pods $(PODS) --runtime $(RUNTIME)

fuzz: setup  ## fuzz a test API server with requests generated from its OpenAPI schema (SECONDS=60 SEED=1)
	$(BIN)/python -m tests.support.api_fuzz --seconds $(SECONDS) --seed $(SEED)

.PHONY: differential
differential: export PATH := $(CURDIR)/.clients/bin:$(PATH)
differential: try-clients  ## play generated histories on our API server, controllers, node, containers and proxy, and on Kubernetes' (SEEDS=1-10 PART=api|controllers|node|containers|traffic|catalogue CLUSTER=root|rootless|reference KUBE_CONTROLLER_MANAGER=FILE KUBELET=FILE)
	$(BIN)/python -m tests.support.differential $(SEEDS) $(PART:%=--of %) $(CLUSTER:%=--cluster %)

simulation: setup  ## run deterministic simulations, one per seed (SEEDS=1-10 OF=store|rollbacks|autoscaling)
	$(BIN)/python -m tests.support.simulated_$(OF) $(SEEDS)

imports: setup  ## check the import layering rules
	$(BIN)/lint-imports

# Every cluster's directory has a cluster.json or an in-docker.json.
IS_NEW_CLUSTER = $(if $(wildcard $(PYBERNETES_DATA_DIR)/*.json),,yes)
up: $(PROGRAM)  ## start a local cluster (STORES=1 NODES=2 RUNTIME=auto TRANSPORT=h2|grpcio IMAGES=always|auto|never ROOTLESS_NETWORK=isolated|host STRICT=1|0)
	$(DEMO_VARIABLES) $(BIN)/pybernetes up $(patsubst %,--stores %,$(or $(STORES),$(DEMO_STORES))) \
		$(patsubst %,--nodes %,$(or $(NODES),$(if $(IS_NEW_CLUSTER),2))) $(RUNTIME:%=--runtime %) \
		$(TRANSPORT:%=--transport %) $(or $(IMAGES:%=--images %),$(DEMO_IMAGES_FLAG)) $(ROOTLESS_NETWORK:%=--rootless-network %) $(STRICT_FLAG)

down: $(PROGRAM)  ## stop the local cluster; its data is kept
	$(BIN)/pybernetes down

status: $(PROGRAM)  ## show the local cluster's processes
	$(BIN)/pybernetes status

# What `make kill`, `make freeze` and `make node-*` hit. Neither make nor the shell expands these.
unexport SERVICE NODE SELECTOR FROM
quoted = '$(subst ','\'',$(1))'
SERVICE_WORD = $(call quoted,$(or $(value SERVICE),$(error name a process, as in SERVICE=apiserver; `make status` lists them)))
NODE_WORDS = $(if $(value SELECTOR),--selector=$(call quoted,$(value SELECTOR))) \
	$(foreach peer,$(value FROM),--from=$(call quoted,$(peer))) \
	$(if $(value NODE),-- $(foreach node,$(value NODE),$(call quoted,$(node))))

.PHONY: kill freeze node-stop node-pause node-isolate node-heal
kill: $(PROGRAM)  ## kill a process of the local cluster; it is restarted (SERVICE=apiserver)
	$(BIN)/pybernetes chaos kill -- $(SERVICE_WORD)

freeze: $(PROGRAM)  ## freeze a process of the local cluster; Ctrl-C thaws it (SERVICE=scheduler SECONDS=60)
	$(BIN)/pybernetes chaos freeze --seconds=$(call quoted,$(SECONDS)) -- $(SERVICE_WORD)

node-stop: $(PROGRAM)  ## cut the power of nodes of the local cluster (NODE='node-1 node-2' or SELECTOR=KEY=VALUE)
	$(BIN)/pybernetes node stop $(NODE_WORDS)

node-pause: $(PROGRAM)  ## freeze nodes of the local cluster (NODE=node-2 or SELECTOR=KEY=VALUE)
	$(BIN)/pybernetes node pause $(NODE_WORDS)

node-isolate: $(PROGRAM)  ## cut nodes of the local cluster off (NODE=node-2 or SELECTOR=KEY=VALUE; FROM=node-1|control-plane)
	$(BIN)/pybernetes node isolate $(NODE_WORDS)

node-heal: $(PROGRAM)  ## end the node faults of the local cluster (all, or NODE=node-2 or SELECTOR=KEY=VALUE)
	$(BIN)/pybernetes node heal $(NODE_WORDS)

demo: DEMO_STORES = $(if $(IS_NEW_CLUSTER),3)
# The demo stops a node. Kubernetes' timeouts would move its pods only after six minutes. A cluster
# that is running, or is not strict, keeps its own.
HAD_NO_STRICT = $(shell grep -s '"strict": false' '$(PYBERNETES_DATA_DIR)/cluster.json')
IS_NOT_STRICT = $(if $(STRICT),$(filter --no-strict,$(STRICT_FLAG)),$(HAD_NO_STRICT))
IS_RUNNING = $(shell test -e '$(PYBERNETES_DATA_DIR)/run/launch.json' && echo yes)
demo: DEMO_VARIABLES = $(if $(IS_NOT_STRICT)$(IS_RUNNING),, \
	PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S=$(or $(PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S),8) \
	PYBERNETES_APISERVER_DEFAULT_TOLERATION_S=$(or $(PYBERNETES_APISERVER_DEFAULT_TOLERATION_S),5))
# Where the host allows neither namespaces nor ptrace, only its own programs can run.
POSSIBLE_IMAGES = $$($(BIN)/python -c 'from pybernetes.cluster import host_isolation as host; \
	print("never" if host.namespace_restriction() and not host.is_traced() else "always")')
demo: DEMO_IMAGES_FLAG = $(if $(IS_NEW_CLUSTER),--images $(POSSIBLE_IMAGES))
demo: up  ## start a local cluster (STORES=3 if it is new), deploy the guestbook, kill the store's leader, and stop a node
	$(BIN)/python examples/demo.py $(PYBERNETES_DATA_DIR)/kubeconfig
	@echo 'See what runs where with `pybernetes console`; for this cluster, run `make console`.'

.PHONY: console
console: $(PROGRAM)  ## open the web console of the local cluster
	$(BIN)/pybernetes console

bench: setup  ## run most benchmarks, and print their figures (25 minutes)
	for it in cluster node process controllers scheduler kube_scheduler scale autoscaler store apiserver custom restart rbac state_metrics http transport proxy; do $(BIN)/python tests/benchmarks/bench_$$it.py || exit 1; done

.PHONY: bench-ratios bench-chart
bench-ratios: export RECORD = 1
bench-ratios: export PATH := $(CURDIR)/.clients/bin:$(PATH)
bench-ratios: BENCH = $(BIN)/python tests/benchmarks/bench_
bench-ratios: clients  ## measure and rewrite every figure of docs/performance.md (as root, an hour)
	$(BENCH)kubernetes.py
	$(BENCH)kubernetes.py --transports
	$(BENCH)scale.py --transports --nodes 2000 --pods 4000
	$(BENCH)cluster.py
	$(BENCH)actions.py
	$(BENCH)envtest.py --kube-apiserver '$(KUBE_APISERVER)'
	$(BENCH)copies.py
	$(BENCH)idle.py --kube-apiserver '$(KUBE_APISERVER)'
	$(BENCH)scale.py --nodes 5000 --pods 10000
	$(WITH_TRANSPORT) $(BENCH)restart.py --objects 100000 --kube-apiserver '$(KUBE_APISERVER)'
	$(BENCH)machines.py --only memory vxlan failover --kills 3
	$(MAKE) bench-api
	$(WITH_TRANSPORT) $(BENCH)kube_apiserver.py --worker-cost --rounds 5
	$(WITH_TRANSPORT) $(BENCH)kube_scheduler.py --only plain --pods 2000 --rounds 3
	$(WITH_TRANSPORT) $(BENCH)controllers.py --only job,idle
	$(WITH_TRANSPORT) $(BENCH)store.py --only put --quick --rounds 3
	$(BENCH)transport.py
	$(BENCH)proxy.py bulk connections dns --rounds 3
	$(BENCH)ingress.py --rounds 3
	$(BENCH)network_policy.py --rounds 3
	$(BENCH)image_store.py
	$(BENCH)build.py
	$(BENCH)tracer.py --proot '$(PROOT)'
	@# make expands the whole recipe first, so this is the time of its start.
	$(BIN)/python tests/benchmarks/results_page.py --since $(shell date +%s)
ifneq ($(BASELINE),)
	$(BENCH)baseline.py --baseline '$(BASELINE)' --kube-apiserver '$(KUBE_APISERVER)'
endif

bench-chart: setup  ## write the tables and the chart of docs/performance.md from docs/results.json
	$(BIN)/python tests/benchmarks/results_page.py

bench-api: setup  ## compare the API server with kube-apiserver on etcd (KUBE_APISERVER=FILE WORKERS=N TRANSPORT=h2|grpcio, 3 minutes)
	$(WITH_TRANSPORT) $(BIN)/python tests/benchmarks/bench_kube_apiserver.py --kube-apiserver '$(KUBE_APISERVER)' $(WORKERS:%=--workers %)

bench-network: setup  ## compare Services, DNS and Ingress with HAProxy, CoreDNS and Traefik (as root)
	for it in proxy relay ingress network_policy; do $(BIN)/python tests/benchmarks/bench_$$it.py || exit 1; done

.PHONY: bench-actions
bench-actions: clients  ## time both GitHub actions from empty caches to a Ready pod (as root, 2 minutes)
	PATH="$(CURDIR)/.clients/bin:$$PATH" $(BIN)/python tests/benchmarks/bench_actions.py

.PHONY: bench-machines
bench-machines: clients  ## measure joining, failover beside etcd, upgrades, memory and VXLAN on several machines (as root)
	PATH="$(CURDIR)/.clients/bin:$$PATH" $(BIN)/python tests/benchmarks/bench_machines.py

.PHONY: bench-console
bench-console: clients  ## measure the console in Chromium, with up to 5,000 nodes and 50,000 pods (11 minutes)
	PATH="$(CURDIR)/.clients/bin:$$PATH" $(BIN)/python tests/benchmarks/bench_console.py

.PHONY: bench-testing
bench-testing: setup  ## measure `pybernetes explore` on the example, and tests that start from a snapshot
	$(BIN)/python tests/benchmarks/bench_testing.py

.PHONY: mixin-queries
mixin-queries: setup  ## list the empty dashboard queries of kubernetes-mixin (KUBE_PROMETHEUS=DIR, as root)
	PATH="$(CURDIR)/.clients/bin:$$PATH" $(BIN)/python tools/mixin_queries.py '$(KUBE_PROMETHEUS)'

bench-store: setup  ## compare the store with etcd (on either TRANSPORT, h2 serves etcd's clients)
	$(WITH_TRANSPORT) $(BIN)/python tests/benchmarks/bench_store.py

clean: $(PROGRAM)  ## stop the cluster and remove its data
	$(BIN)/pybernetes down --purge
