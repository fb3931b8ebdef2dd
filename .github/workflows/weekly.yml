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
        # The long suite runs in three parts, because together they come near the time limit.
        command:
          - pytest -m long tests/conformance tests/properties tests/races
          - pytest -m long tests/api tests/cli tests/docs tests/job
          - >-
            pytest -m long --ignore tests/conformance --ignore tests/properties --ignore tests/races
            --ignore tests/api --ignore tests/cli --ignore tests/docs --ignore tests/job
          # The default suite on the paths that clusters take.
          - LAKELOG_METADATA_READER=spark pytest
          - LAKELOG_TEST_SESSION=connect pytest
          - LAKELOG_TEST_CODE=generated pytest
          - env -u PIP_CONSTRAINT nox
    env:
      PIP_CONSTRAINT: ${{ github.workspace }}/.ci/constraints.txt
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
      - run: sudo apt-get update && sudo apt-get install -y postgresql mariadb-server
      - run: conda create -y -p /tmp/pg18 -c conda-forge postgresql=18 && echo PG18_BIN=/tmp/pg18/bin >> $GITHUB_ENV
      - run: conda create -y -p /tmp/minio -c conda-forge minio-server && sudo ln -s /tmp/minio/bin/minio /usr/local/bin/
      - run: npm install --global azurite
      - run: pip install -e '.[test]'
      - run: ${{ matrix.command }}
