# Tests that need no cluster. docs/contributing.md describes the jobs.
name: Tests
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  fast:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0  # tests run the code of released commits
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python -m venv .venv  # scripts/setup would prefer the system's Python
      - run: sudo scripts/test --fast  # without root, it skips the tests that need Debian packages or raw sockets

  without-root:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2  # for Helm 4 and actionlint
      - run: scripts/test

  macos:
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.14"}
      - run: python -m pip install .
      - name: Start meshkit
        run: |
          meshkit version
          meshkit --help
      - name: Import all modules, and run probes on loopback
        run: |
          scripts/setup --python
          .venv/bin/pytest tests/macos/test_commands.py -k "import or local_probes or refuses_macos"

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: scripts/setup --python
      - run: .venv/bin/pytest -v integration/federation/test_containers.py
        env: {MESHKIT_TEST_REQUIRE_DOCKER: "1"}

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with: {persist-credentials: false}
      - run: docker build --tag meshkit .
      - name: Run meshkit and Helm with the security context of the example CronJobs
        run: |
          limits=(--rm --user 1000 --cap-drop ALL --security-opt no-new-privileges)
          docker run "${limits[@]}" meshkit version
          docker run "${limits[@]}" --entrypoint helm meshkit version
