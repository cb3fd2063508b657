# Runs the slow checks that have waited longest. The cache records when each has passed.
name: slow

on:
  schedule:
    # Twice a week, because GitHub drops a cache after seven days without use.
    - cron: "43 1 * * 2,5"
  workflow_dispatch:

permissions:
  contents: read

concurrency: slow

jobs:
  slow:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # As in ci.yml.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Cargo cannot install from a shallow clone.
          fetch-depth: 0
      - uses: ./.github/actions/set-up
      - uses: actions/cache/restore@v6
        with:
          path: target/slow-passes
          key: slow-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: slow-
      - run: .ci/slow --minutes 120
      - if: always()
        uses: actions/cache/save@v6
        with:
          path: target/slow-passes
          key: slow-${{ github.run_id }}-${{ github.run_attempt }}
