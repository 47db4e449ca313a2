name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  # Each night, only `make exhaustive`, and Django's main branch.
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # The parts of .ci/run.
        part: >-
          ${{ fromJSON(github.event_name == 'schedule' &&
          '["exhaustive 1/6", "exhaustive 2/6", "exhaustive 3/6", "exhaustive 4/6", "exhaustive 5/6", "exhaustive 6/6", "versions", "django-main"]' ||
          '["tests", "thorough", "sample", "compatibility", "docs", "py311-lowest", "py315-django61-pg15", "py314t-core"]') }}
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # tests/releases runs the code of earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the runner's repository
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # For PostgreSQL 18 and the other versions of Python.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.part }}
