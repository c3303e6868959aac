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
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # The tests of the migration run the previous release.
      - uses: mamba-org/setup-micromamba@v2
      - name: Allow user namespaces, which Chromium's sandbox needs
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: bash .ci/run ${{ matrix.part }}
        env:
          POSTGRES_VERSION: ${{ matrix.postgres }}
