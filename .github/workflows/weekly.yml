name: Weekly

on:
  schedule:
    - cron: "0 3 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The integration tests run on every push.
  long:
    uses: ./.github/workflows/tier.yml
    with:
      marks: long and not integration and not soak
      shards: "[1, 2, 3, 4, 5, 6, 7, 8]"

  # A case of tests/storage/test_connect.py repeats a whole folder of tests, so there is a job for each.
  soak:
    uses: ./.github/workflows/tier.yml
    with:
      marks: soak
      shards: >-
        [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15,
        16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30]

  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        command:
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
            3.12
            3.15
            3.14
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          # The last is the default. Spark 4.0 and 4.1 need the other.
          java-version: |
            21
            25
      - run: pip install -c .ci/constraints.txt -e '.[test]'
      - run: ${{ matrix.command }}
