name: Weekly

on:
  schedule:
    - cron: "0 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # The long tier runs in parts, because of the time limit. The integration tests run on every push.
        command:
          - pytest -m "long and not integration" tests/conformance tests/properties tests/races tests/recovery
          - pytest -m "long and not integration" tests/api tests/cli tests/docs tests/ingest tests/job tests/sources
          - >-
            pytest -m "long and not integration" --ignore tests/conformance --ignore tests/properties
            --ignore tests/races --ignore tests/recovery --ignore tests/api --ignore tests/cli --ignore tests/docs
            --ignore tests/ingest --ignore tests/job --ignore tests/sources
          # The default suite on the paths that clusters take.
          - LAKELOG_METADATA_READER=spark pytest
          - LAKELOG_TEST_SESSION=connect pytest
          - LAKELOG_TEST_CODE=generated pytest
          - nox
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          # The last is the default, and nox uses the others.
          python-version: |
            3.10
            3.14
            3.11
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "17"
      - run: pip install -c .ci/constraints.txt -e '.[test]'
      - run: ${{ matrix.command }}
