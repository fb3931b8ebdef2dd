name: CI

on:
  push:
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "25"
      # Some tests of the default tier are skipped without these programs.
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends prometheus tmux
      - run: .ci/run
        env:
          CI_RESULTS: results.jsonl
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: checks
          path: results.jsonl

  integration:
    uses: ./.github/workflows/tier.yml
    with:
      marks: integration and not soak
      shards: "[1, 2, 3, 4, 5]"
