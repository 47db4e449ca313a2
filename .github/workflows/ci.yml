name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # .ci/run installs Debian 12's packages, as root.
      image: python:3.11-bookworm
      # An init reaps the processes that tests orphan. PostgreSQL and Chromium need shared memory.
      options: --init --shm-size 2g
    env:
      DEBIAN_FRONTEND: noninteractive
    steps:
      - uses: actions/checkout@v7
        with:
          # tests/releases runs the code of earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the runner's repository
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # For PostgreSQL 18 and the other versions of Python.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .ci/run
