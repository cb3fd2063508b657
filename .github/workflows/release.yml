# Builds the wheel and a portable archive for x86-64 and for Arm, and keeps them as artifacts of the workflow run.
# It publishes nothing.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - architecture: x86_64
            runner: ubuntu-24.04
          - architecture: aarch64
            runner: ubuntu-24.04-arm
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false

      # The container's old C library makes the binary run on any distribution with glibc 2.28 or later.
      - name: Build the wheel
        uses: PyO3/maturin-action@v1
        with:
          target: ${{ matrix.architecture }}
          manylinux: "2_28"
          rust-toolchain: stable
          args: --release --locked --out dist

      - uses: actions/setup-python@v7
        with:
          python-version: "3.9"

      - name: Try the wheel on the oldest supported Python
        run: |
          python -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --no-index dist/*.whl
          cd "$RUNNER_TEMP"
          venv/bin/python -c 'import ordeal; ordeal.run(faults="kill", time=5).assert_valid(allow_weak=True)'

      - name: Pack the wheel's binary as an archive
        run: |
          version=$("$RUNNER_TEMP/venv/bin/ordeal" --version | cut -d ' ' -f 2)
          name=ordeal-$version-$(uname -m)-linux-gnu
          mkdir "$name" archive
          cp "$RUNNER_TEMP/venv/bin/ordeal" README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT "$name"
          "$name/ordeal" man "$name/man1"
          tar -czf "archive/$name.tar.gz" "$name"
          cd archive
          sha256sum "$name.tar.gz" > "$name.tar.gz.sha256"

      - uses: actions/upload-artifact@v7
        with:
          name: wheel-${{ matrix.architecture }}
          path: dist/*.whl
          if-no-files-found: error

      - uses: actions/upload-artifact@v7
        with:
          name: archive-${{ matrix.architecture }}
          path: archive/
          if-no-files-found: error
