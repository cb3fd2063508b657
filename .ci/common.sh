# shellcheck shell=bash
# The set-up that the scripts of this directory share. They source it from the repository's root.

export CARGO_INCREMENTAL=0
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR=$target
jsonschema=jsonschema==4.26.0
pytest=pytest==9.2.0
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; rm -rf "$work"' EXIT

step() { printf '\n=== %s (%ss)\n' "$1" "$SECONDS"; }

# expect CODES COMMAND...: runs the command, which must exit with one of the codes, such as "0 10".
expect() {
  local code=0
  "${@:2}" || code=$?
  [[ " $1 " = *" $code "* ]] || { echo "exit code $code, not $1: ${*:2}" >&2 && return 1; }
}

# Calls the script's function `check` with each argument, and fails at the end if any call did.
check_each() {
  local name code failed=()
  for name; do
    step "$name"
    # A subshell in a condition would ignore `set -e`.
    set +e
    (set -e && check "$name")
    code=$?
    set -e
    [ "$code" = 0 ] || failed+=("$name")
  done
  step "done; failed: ${failed[*]:-none}"
  [ ${#failed[@]} = 0 ]
}

# Installs the npm packages in its arguments into $work/js.
install_npm_packages() {
  mkdir -p "$work/js"
  echo '{"devEngines": {"runtime": {"name": "node", "version": ">=26"}}}' >"$work/js/package.json"
  (cd "$work/js" && npm install --loglevel=error --no-audit --no-fund --no-update-notifier --ignore-scripts "$@" >/dev/null)
}

# Installs the packages in its arguments, if it runs as root on Debian.
install_debian_packages() {
  local apt=(apt-get -qq -o DPkg::Lock::Timeout=60 -o Acquire::Retries=3)
  if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null && ! dpkg -s "$@" &>/dev/null; then
    "${apt[@]}" update
    DEBIAN_FRONTEND=noninteractive "${apt[@]}" install -y --no-install-recommends "$@" >/dev/null
  fi
}

# Installs the tools and servers that the tests need, and the Debian packages in its arguments.
install_servers() {
  install_debian_packages iptables iproute2 xfsprogs e2fsprogs xz-utils python3-venv chromium-headless-shell curl \
    prometheus shellcheck etcd-server redis-server zookeeper postgresql nats-server unionfs-fuse \
    skopeo docker-registry gosu python3-psycopg2 musl-tools default-jdk-headless procps openvswitch-common \
    openssh-server openssh-client "$@"
  # Debian's etcd has a real bug that a run can find (findings/README.md), so it cannot serve as a control.
  micromamba create --quiet --yes --override-channels --channel=conda-forge --prefix "$work/etcd" \
    --file benches/real-bugs/locks/etcd-3.4.16.conda.txt
  export ORDEAL_CONTROL_ETCD=$work/etcd/bin/etcd
  # Debian's Go is too old to show how a current runtime waits.
  micromamba create --quiet --yes --override-channels --channel=conda-forge --prefix "$work/go" go-nocgo=1.26.3
  export PATH=$PATH:$work/go/bin GOTOOLCHAIN=local
  go telemetry off
  # It checks the accessibility of the pages.
  install_npm_packages axe-core@4.14.2
  export ORDEAL_AXE=$work/js/node_modules/axe-core/axe.min.js
  # Some tests run these programs as an ordinary user.
  mkdir "$work/bin"
  chmod a+x "$work"
  PATH=$work/bin:$PATH
  micromamba create --quiet --yes --override-channels --channel=conda-forge --prefix "$work/free" python-freethreading=3.14
  ln -s "$work/free/bin/python3.14t" "$work/bin"
  # The tests start Python thousands of times. Debian's starts four times as fast as one behind a version manager's script.
  [ ! -x /usr/bin/python3 ] || { ln -s /usr/bin/python3 "$work/bin" && hash -r; }
  python3 -m venv "$work/python"
  "$work/python/bin/pip" install --quiet --no-deps --target "$work/sdk" antithesis==0.4.0
  # The library of examples/job-queue.
  "$work/python/bin/pip" install --quiet --target "$work/sdk" procrastinate==3.12.0 'psycopg[binary]==3.3.11'
  export PYTHONPATH=$work/sdk
}
