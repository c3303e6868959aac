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

  # Any job of a run can replace an artifact, but the replacement gets another ID. So the later jobs download by ID.
  # This job runs no tests, and restores no cache that a test could have written.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      artifact-id: ${{ steps.upload.outputs.artifact-id }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09  # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with:
          python-version: "3.11"
      - run: python -m pip install build twine
      - run: python -m build
      - run: twine check --strict dist/*
      - name: Check that the package, the changelog and the documentation are ready for this tag
        id: ready
        run: |
          version=${GITHUB_REF_NAME#v}
          if [[ ! -f dist/effect_journal-$version.tar.gz ]]; then
            echo "The package doesn't have the version $version. Set it in pyproject.toml."
            exit 1
          fi
          if ! grep --line-regexp --extended-regexp "## \[${version//./[.]}\] - [0-9]{4}-[0-9]{2}-[0-9]{2}" CHANGELOG.md; then
            echo "CHANGELOG.md doesn't have the heading '## [$version] - YYYY-MM-DD'. Add the date of the release."
            exit 1
          fi
          # With --null-data, a match can span the lines of a paragraph.
          unpublished="(n't|not)\s+(\w+\s+){0,2}(on|to)\s+PyPI"
          if grep --recursive --files-with-matches --null-data --ignore-case --extended-regexp "$unpublished" README.md docs; then
            echo "These pages say that the package isn't on PyPI. Update them, and their install commands."
            exit 1
          fi
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02  # v4.6.2
        id: upload
        with:
          name: packages
          path: dist/
          if-no-files-found: error

  # This job has no checkout, so it can import only what the wheel contains.
  wheel:
    needs: build
    permissions: {}
    strategy:
      matrix:
        python: ["3.11", "3.14"]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/setup-python@ece7cb06caefa5fff74198d8649806c4678c61a1  # v6.3.0
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0  # v5.0.0
        with:
          artifact-ids: ${{ needs.build.outputs.artifact-id }}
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
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0  # v5.0.0
        with:
          artifact-ids: ${{ needs.build.outputs.artifact-id }}
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1
