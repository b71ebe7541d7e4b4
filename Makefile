# `make` lists the targets. Most of them call scripts in plugin/.
SHELL := /bin/sh
export PATH := $(CURDIR)/node_modules/.bin:$(PATH)

VITEST = node_modules/.bin/node node_modules/vitest/vitest.mjs run --config test/vitest.config.ts --project

.DEFAULT_GOAL := help
.PHONY: help up down test hosts campaign check unit integration contract quick coverage mutate bench pictures site image ceph plugin registrator cli release push clean

help: ## list the targets
	@echo 'usage: make TARGET'
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  \1|\2/p' $(MAKEFILE_LIST) | awk -F'|' '{ printf "%-20s%s\n", $$1, $$2 }'

up: ## install missing packages, build and install the plugin, and demonstrate it
	@plugin/dev/up.sh

down: ## remove the plugin and its containers; PURGE=1 also removes volumes and data
	@plugin/dev/down.sh

test: ## install missing packages, build and run the main tests (about 12 minutes on two cores); ONLY=WORD runs the test files with that word in their names
	@ONLY='$(ONLY)' plugin/dev/test.sh

hosts: ## start three hosts with the plugin that form a cluster, to try things on
	@plugin/dev/setup.sh test
	@plugin/build/cli.sh
	@plugin/release/archive.sh --folder
	@node --import tsx test/hosts.ts

campaign: ## run the long tests; PART=2/12 or PART=registrator runs a part, SINCE=COMMIT those for the changes since then (DRY=1 only names them), REPORT=1 shows what has run
	@PART='$(PART)' SINCE='$(SINCE)' DRY='$(DRY)' REPORT='$(REPORT)' plugin/dev/campaign.sh

check: ## lint all code, and check its format and the types of the source
	@plugin/dev/setup.sh check
	@plugin/dev/check.sh

unit: ## run the unit tests, or those of one folder: make unit ONLY=volume-options
	@plugin/dev/setup.sh npm
	@$(VITEST) unit $(ONLY)

contract: ## run the contract tests: one suite per interface, for the real implementation and for its fake
	@plugin/dev/setup.sh test
	@$(VITEST) contract

integration: ## run the integration tests: the plugin's process with real sockets, a real etcd and a fake Docker engine
	@plugin/dev/setup.sh test
	@$(VITEST) integration

quick: ## run the quick end-to-end tests: the installed plugin on real Docker engines; ONLY='FILE -t WORD' selects tests
	@plugin/dev/setup.sh test
	@plugin/build/cli.sh
	@plugin/release/archive.sh --folder
	@$(VITEST) quick $(ONLY)

coverage: ## print which share of src/ the unit, contract and integration tests run; details: build/coverage/index.html
	@plugin/dev/setup.sh test
	@$(VITEST) unit --project contract --project integration --coverage $(ONLY)
	@node test/coverage.ts build/coverage/coverage-summary.json

mutate: ## plant small defects in the code that decides about data, and list those that no test notices; ONLY=WORD selects source files
	@plugin/dev/setup.sh test
	@ONLY='$(ONLY)' AGAIN='$(AGAIN)' REPORT='$(REPORT)' node --import tsx test/mutate.ts

bench: ## measure the speed (about an hour), and fail if a figure breaks its limit; LONG=1 adds the slow figures, ONLY=WORD selects files
	@LONG='$(LONG)' ONLY='$(ONLY)' plugin/dev/bench.sh

pictures: ## take the screenshot and record the terminal session of README.md: docs/pictures
	@plugin/dev/setup.sh campaign
	@plugin/build/cli.sh
	@plugin/release/archive.sh --folder
	@node --import tsx test/pictures.ts

site: ## build the documentation as a site with search, with mdBook: build/site
	@plugin/release/site.sh

image: ## build the data-plane image: build/image.tar.gz
	@plugin/dev/setup.sh build
	@plugin/build/image.sh

ceph: ## build the optional image with Ceph's client: build/ceph/image.tar.gz
	@plugin/dev/setup.sh build
	@plugin/build/ceph.sh

plugin: ## build the plugin, which contains the data-plane image: build/plugin
	@plugin/dev/setup.sh build
	@plugin/build/plugin.sh

registrator: ## build the image of the stand-alone registrator; IMPORT=1 also loads it into Docker as openebs/registrator
	@plugin/dev/setup.sh build
	@plugin/build/registrator.sh $(if $(IMPORT),--import)

cli: ## build the command `docker openebs`: build/docker-openebs, and build/docker-openebs-static, which contains Node
	@plugin/dev/setup.sh npm
	@plugin/build/cli.sh

release: ## build the release archive, the Ceph client and the lists of their packages; ARCH=arm64 or ARCH=amd64 selects the architecture
	@ARCH='$(ARCH)' plugin/dev/setup.sh build
	@ARCH='$(ARCH)' plugin/release/archive.sh

push: ## push the plugin to a registry: make push PLUGIN=host/name:tag
	@plugin/dev/setup.sh build
	@plugin/release/push.sh "$(PLUGIN)"

clean: ## remove all build results, but not node_modules
	@rm -rf build dist
