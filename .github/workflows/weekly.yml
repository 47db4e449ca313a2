name: Weekly

on:
  schedule:
    - cron: "43 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: ${{ matrix.suite }}
    strategy:
      fail-fast: false
      matrix:
        # As in tests/rig/suites.py. A test compares them.
        suite:
          - search model
          - search combinations
          - search fairness
          - search replays
          - search old-bugs
          - search explore
          - search interruptions
          - search outages
          - search chaos
          - search kills
          - search failover
          - search soak
          - search incidents
          - search bad-days
          - search budgets
          - search mutants
          - search celery-kills
          - integration browser
          - integration brokers
          - integration celery-suite
          - integration celery-addons
          - integration anymail-suite
          - integration tour
          - integration other-queues
          - integration task-packages
          - integration s3
          - integration datadog
          - integration prerelease
          - integration containers
          - integration workflows
    runs-on: ubuntu-latest
    timeout-minutes: 360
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
          # Some searches run the code of earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root read the runner's repository
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # For PostgreSQL 18 and the other versions of Python.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: .ci/run ${{ matrix.suite }}
