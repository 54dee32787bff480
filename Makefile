# Every command anybody needs. `make` alone prints them.
.DEFAULT_GOAL := help
PYTHON ?= $(or $(shell python3 tools/interpreter.py),python3)
BIN := .venv/bin
PIP := $(BIN)/pip install --quiet --disable-pip-version-check
# uv takes seconds for what takes pip a minute, but does not know pip's settings.
define install
$(PIP) $(1) uv
$(BIN)/uv pip install --quiet --python $(BIN)/python $(1) --editable '.[dev]' \
	|| $(PIP) $(1) --editable '.[dev]'
endef
export PYBERNETES_DATA_DIR ?= $(CURDIR)/.pybernetes
# Compiled once, not by each of the hundreds of processes that tests and clusters start.
export PYTHONDONTWRITEBYTECODE :=
STORES ?= 1
NODES ?= 2
RUNTIME ?= auto
# Empty: h2 for a new cluster, otherwise what the cluster had.
TRANSPORT ?=
SEEDS ?= 1-10
PODS ?= 3000
SECONDS ?= 60
SEED ?= 1
MINUTES ?= 10
STORE ?= ours
KUBE_APISERVER ?= kube-apiserver
# Tests wait for programs and for seconds to pass: two cores keep up with so many.
LANES ?= 5

.PHONY: help setup clients upgrade proto proto-release fmt lint check test unit integration chaos robustness soak churn fuzz simulation imports up down status demo bench bench-api bench-store clean

help:  ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | expand -t 14

setup: $(BIN)/.installed  ## environment with every dependency

$(BIN)/.installed: pyproject.toml constraints.txt
	test -x $(BIN)/python || $(PYTHON) -m venv .venv
	$(call install,--constraint constraints.txt)
	touch $@

clients: setup  ## the real kubectl and helm into .clients/bin, where tests find them
	$(BIN)/python tools/clients.py

upgrade:  ## the newest versions of all dependencies, into constraints.txt
	rm -rf .venv
	$(PYTHON) -m venv .venv
	$(call install,)
	$(BIN)/pip freeze --disable-pip-version-check --exclude-editable > constraints.txt
	touch $(BIN)/.installed

proto: setup  ## regenerate pybernetes/rpc, pybernetes/api and the descriptors from protos/
	bash tools/genproto.sh
	$(BIN)/python tools/genkube.py

proto-release: setup  ## at a release: record protos/, so that later changes must stay compatible
	$(BIN)/python tools/released_protos.py --release

fmt: setup  ## format and fix
	$(BIN)/ruff check --fix --quiet . || true
	$(BIN)/ruff format --quiet .

check: lint unit  ## all a change must pass: what lint says, and the tests that take no minute

lint: setup  ## format, lint, types, imports, generated code
	$(BIN)/ruff format --check --quiet .
	$(BIN)/ruff check --quiet .
	$(BIN)/mypy --num-workers auto
	$(BIN)/lint-imports
	bash tools/genproto.sh --check

test: setup  ## every test: unit, property, and real processes with kubectl (LANES=5 at once)
	@$(BIN)/python tools/clients.py || echo 'Continuing without the pinned kubectl and helm.'
	$(BIN)/pytest -q --numprocesses $(LANES) --dist loadgroup --no-loadscope-reorder

unit: setup  ## unit and property tests only
	$(BIN)/pytest -q tests/tidy tests/unit tests/property

integration: setup  ## real processes only
	$(BIN)/pytest -q tests/integration

chaos: RUNTIME = process
chaos: setup  ## kill and freeze the services of a cluster under load (SEED=1 or 1-30 SECONDS=60 RUNTIME=process|docker TRANSPORT=h2|grpcio)
	$(BIN)/python -m pybernetes.testing.chaos --seeds $(SEED) --seconds $(SECONDS) --runtime $(RUNTIME) --plant '$(PLANT)' $(TRANSPORT:%=--transport %)

robustness: setup  ## break the store under load (SEEDS=1-10 STORE=ours|etcd), as root for all faults
	$(BIN)/python -m pybernetes.testing.robustness --store $(STORE) --seeds $(SEEDS)

soak: clients  ## a cluster under upgrades, rotations and restarts must not leak (MINUTES=10)
	$(BIN)/python -m pybernetes.testing.soak --minutes $(MINUTES)

churn: RUNTIME = process
churn: setup  ## pods come and go while their agent is killed, as root (PODS=3000 RUNTIME=process)
	$(BIN)/python -m pybernetes.testing.pod_churn --pods $(PODS) --runtime $(RUNTIME)

fuzz: setup  ## hostile requests to a live API server, from its own OpenAPI (SECONDS=60 SEED=1)
	$(BIN)/python -m pybernetes.testing.api_fuzz --seconds $(SECONDS) --seed $(SEED)

simulation: setup  ## clusters of the store in virtual time, one for each seed (SEEDS=1-10)
	$(BIN)/python -m pybernetes.testing.simulated_store $(SEEDS)

imports: setup  ## the layering contracts
	$(BIN)/lint-imports

up: setup  ## a local cluster (STORES=1 NODES=2 RUNTIME=auto TRANSPORT=h2|grpcio) and its kubeconfig
	$(BIN)/pybernetes up --stores $(STORES) --nodes $(NODES) --runtime $(RUNTIME) $(TRANSPORT:%=--transport %)

down: setup  ## stop it; the objects are kept
	$(BIN)/pybernetes down

status: setup  ## what runs
	$(BIN)/pybernetes status

demo: up  ## a cluster, and the guestbook on it
	$(BIN)/python examples/demo.py $(PYBERNETES_DATA_DIR)/kubeconfig

bench: setup  ## every figure of docs/performance.md, for this machine (25 minutes)
	for it in cluster node process controllers scheduler kube_scheduler scale store apiserver custom restart rbac http transport proxy; do $(BIN)/python tests/benchmarks/bench_$$it.py || exit 1; done

bench-api: setup  ## the API server beside kube-apiserver on etcd (KUBE_APISERVER=FILE, 3 minutes)
	$(BIN)/python tests/benchmarks/bench_kube_apiserver.py --kube-apiserver '$(KUBE_APISERVER)'

bench-store: setup  ## the store beside etcd
	$(BIN)/python tests/benchmarks/bench_store.py

clean: setup  ## stop the cluster and remove its data
	$(BIN)/pybernetes down --purge
