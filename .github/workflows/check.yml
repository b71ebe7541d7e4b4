# Runs for each pull request and each change of main: first the quick checks, then `make up`, `make test` and `make down`, and
# `make coverage` beside them.
name: check
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with: { node-version: 24 }
      - run: npm ci
      - run: npm run types && npm run lint && npm run format
      - run: sudo --preserve-env=PATH npm test
  full:
    needs: quick
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with: { node-version: 24 }
      - run: sudo --preserve-env=PATH .ci/run
  coverage:
    needs: quick
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with: { node-version: 24 }
      - run: sudo --preserve-env=PATH make coverage
