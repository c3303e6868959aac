name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yml

  nightly:
    uses: ./.github/workflows/nightly.yml

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: python -m pip install build twine
      - run: python -m build
      - run: twine check --strict dist/*
      - name: Check that the package and the changelog have the tag's version
        run: |
          version=${GITHUB_REF_NAME#v}
          ls "dist/effect_journal-$version.tar.gz"
          grep --fixed-strings "## $version - " CHANGELOG.md
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist/
          if-no-files-found: error

  # This job has no checkout, so it can import only what the wheel contains.
  wheel:
    needs: build
    strategy:
      matrix:
        python: ["3.11", "3.14"]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: dist/
      - name: Import the wheel without extras
        run: |
          python -m pip install dist/*.whl
          python -c 'import journal, journal.testing, recovery'
      - name: Run the demo from the wheel
        run: |
          wheel=$(ls dist/*.whl)
          python -m pip install "${wheel}[cli]"
          journal demo --kills 5 --seed 1

  # This job has the right to publish, so it runs none of the project's code.
  publish:
    needs: [checks, nightly, build, wheel]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: packages
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1
