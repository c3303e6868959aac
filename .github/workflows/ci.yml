name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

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

  checks:
    strategy:
      fail-fast: false
      matrix:
        part: [package, lint, other-types, docs]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462  # v2.0.7
      - run: bash .ci/run ${{ matrix.part }}

  tests:
    strategy:
      fail-fast: false
      matrix:
        part: [quick, slow, adapters]
        postgres: [15, 18]
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462  # v2.0.7
      - name: Allow user namespaces, which Chromium's sandbox needs
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run ${{ matrix.part }}
        env:
          POSTGRES_VERSION: ${{ matrix.postgres }}
