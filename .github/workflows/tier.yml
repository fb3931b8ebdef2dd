# Runs the tests that an expression for `pytest -m` selects, in parallel jobs of about the same length.
name: Tier

on:
  workflow_call:
    inputs:
      marks:
        type: string
        required: true
      shards:
        description: The numbers from 1 to the count of jobs, as a JSON list
        type: string
        required: true

permissions:
  contents: read

jobs:
  shard:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(inputs.shards) }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: "25"
      - run: sudo apt-get update && sudo apt-get install -y postgresql mariadb-server
      - run: |
          conda create -y -p /tmp/servers -c conda-forge minio-server mysql-server mysql-client postgresql=18
          sudo ln -s /tmp/servers/bin/minio /usr/local/bin/
          printf '%s=/tmp/servers/bin\n' MYSQL_BIN PG18_BIN >> "$GITHUB_ENV"
      # The soak test of Maxwell needs older versions.
      - if: inputs.marks == 'soak'
        run: |
          conda create -y -p /tmp/mysql57 -c conda-forge mysql=5.7
          printf '%s\n' MYSQLBIN=/tmp/mysql57/bin "MAXWELL_JAVA=$JAVA_HOME_11_X64/bin/java" >> "$GITHUB_ENV"
      - run: npm install --global azurite
      - run: pip install -c .ci/constraints.txt -e '.[test]'
      - run: pytest -m "${{ inputs.marks }}" --shard=${{ matrix.shard }}/${{ strategy.job-total }} --resume=results.jsonl
      # For `python -m tests.durations`.
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ inputs.marks }} ${{ matrix.shard }}
          path: results.jsonl
