# Runs the tests with lab clusters each week: those of scripts/test --lab, and each area of tests/suites.toml.
name: Areas
on:
  schedule: [{cron: "43 3 * * 6"}]
  workflow_dispatch:
permissions: {contents: read}
concurrency: areas
jobs:
  area:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - --lab
          - --area units
          - --area lowest
          - --area federate
          - --area operations
          - --area promotion
          - --area laptop
          - --area expose
          - --area sites
          - --area exports
          - --area roles
          - --area sequences
          - --area verdict
          - --area partial
          - --area unattended
          - --area soak
          - --area databases
          - --area moving
          - --area deploy
          - --area gitops
          - --area probes
          - --area outages
          - --area trace
          - --area trace-plain
          - --area nodes
          - --area strict
          - --area clusters
          - --area clouds
          - --area benchmarks
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0  # tests run the code of released commits
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2  # for OpenTofu, Helm 4 and Traefik
      - run: sudo --preserve-env=CI env "PATH=$PATH" scripts/test ${{ matrix.arguments }}
