# Only Linux is supported in production. These jobs aren't in ci.yml, because a release waits for all of that workflow.
name: Platforms

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  platforms:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        python: ["3.11", "3.14"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install ".[test]"
      - run: journal demo --kills 5 --seed 1
      - run: pytest
      - run: >-
          pytest -m "not postgres" tests/contract/effects/test_effect.py tests/contract/test_concurrency.py
          tests/contract/test_processes.py tests/store/lmdb/test_killed_holders.py tests/integration/platforms/test_portable.py
