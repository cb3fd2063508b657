name: set-up
description: Adds what the scripts in .ci need to Rust's image. They install the rest.

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - shell: bash
      run: |
        rustup component add clippy rustfmt
        # The checkout belongs to the runner's user, and the container runs as root.
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        # The restriction is the host's, and keeps ordinary users from their namespaces.
        echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
