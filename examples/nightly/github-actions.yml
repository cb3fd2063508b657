# Copy to .github/workflows/nightly.yml. Four machines test for five hours, and one job merges their results.
# The merged results are cached, so the next night replays their failures and knows which ones are new.
#
# That takes about 36,000 runner minutes a month, and up to 16 GiB of artifacts. In a private repository, it is far beyond
# GitHub's free quota. The workflow in docs/tutorial.md fits that quota.
name: nightly

on:
  schedule:
    - cron: "17 0 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: nightly

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      # In another repository, check out Ordeal here, and install your system in the test job.
      - uses: actions/checkout@v7
      - run: rustup update stable && cargo +stable build --release --locked
      - uses: actions/upload-artifact@v7
        with:
          name: ordeal
          path: target/release/ordeal
          retention-days: 1

  test:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: ordeal
      - uses: actions/cache/restore@v6
        with:
          path: ordeal-nightly
          key: nightly-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nightly-
      # Ubuntu 24.04 restricts user namespaces. Without them, there are no packet, power or disk faults.
      - name: Allow user namespaces, and check that they work
        run: |
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
          chmod +x ordeal
          ./ordeal run --net kernel --faults none --time 1s
      - name: Test
        env:
          SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
        run: exec ./ordeal nightly --budget 5h --max-disk 2GiB --shard "$SHARD"
      # An artifact drops hidden files, empty directories and modes, which disk images need. An archive keeps them.
      # work/ has only unfinished runs, which are private to their owner.
      - name: Pack the results
        if: always()
        run: tar -cSf results.tar --anchored --exclude=ordeal-nightly/work ordeal-nightly
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: shard-${{ matrix.shard }}
          path: results.tar
          retention-days: 1
          overwrite: true

  report:
    needs: test
    if: ${{ !cancelled() && needs.test.result != 'skipped' }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: downloads
      - name: Merge
        run: |
          chmod +x downloads/ordeal/ordeal
          for shard in downloads/shard-*; do tar -xpf "$shard/results.tar" -C "$shard"; done
          downloads/ordeal/ordeal nightly merge downloads/shard-*/ordeal-nightly --max-disk 1GiB \
            --junit ordeal-nightly/junit.xml
      - name: Publish the summary
        id: summary
        if: ${{ !cancelled() }}
        run: cat ordeal-nightly/summary.md >> "$GITHUB_STEP_SUMMARY"
      - name: Pack the results
        if: ${{ !cancelled() && steps.summary.outcome == 'success' }}
        run: tar -cSf results.tar --anchored --exclude=ordeal-nightly/work ordeal-nightly
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() && steps.summary.outcome == 'success' }}
        with:
          name: ordeal-nightly
          path: results.tar
          retention-days: 7
          overwrite: true
      - uses: actions/cache/save@v6
        if: ${{ !cancelled() && steps.summary.outcome == 'success' }}
        with:
          path: ordeal-nightly
          key: nightly-${{ github.run_id }}-${{ github.run_attempt }}
