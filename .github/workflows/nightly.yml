name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { part: other-tests, postgres: 15 }
          - { part: other-tests, postgres: 18 }
          - { part: coverage, postgres: 18 }
          - { part: versions }
          - { part: lowest }
          - { part: benchmarks }
          - { part: workflows }
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
          fetch-depth: 0  # The part other-tests upgrades journals that old commits write.
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462  # v2.0.7
      - name: Allow user namespaces, which Chromium's sandbox needs
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run ${{ matrix.part }}
        env:
          POSTGRES_VERSION: ${{ matrix.postgres }}
