# Shared by the scripts: paths, and installation of missing dependencies. Sourced, never run.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/pontoon
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}
export PONTOON_CORPUS=${PONTOON_CORPUS:-$root/../shared/corpus}
pgbin=${PGBINDIR:-/usr/lib/postgresql/15/bin}

say() { printf '\n== %s\n' "$*"; }

# as_root CMD...: runs the command as root, through sudo if necessary.
as_root() {
  if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# need_packages PACKAGE...: installs those Debian packages that are missing.
need_packages() {
  local missing=() package
  for package in "$@"; do
    dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || missing+=("$package")
  done
  [ ${#missing[@]} -eq 0 ] && return 0
  say "installing ${missing[*]}"
  as_root apt-get update -q >/dev/null
  # The scripts do not use the database server that a package may start on installation.
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}" >/dev/null
}

need_rust() {
  if ! command -v cargo >/dev/null; then
    echo "cargo is missing: install Rust first (https://rustup.rs)" >&2
    exit 2
  fi
  command -v cc >/dev/null || need_packages build-essential
}

need_postgres() {
  [ -x "$pgbin/initdb" ] && [ -x "$pgbin/postgres" ] && return 0
  need_packages postgresql-15 postgresql-client-15
}

# need_node: installs Node.js from conda-forge unless the one in PATH is new enough. Debian's is too old.
need_node() {
  local major=26 found
  local home=$cache/node-$major
  found=$(node --print 'parseInt(process.versions.node)' 2>/dev/null) && ((found >= major)) && return 0
  if [ ! -x "$home/bin/node" ]; then
    command -v micromamba >/dev/null || { echo "install Node.js $major (https://nodejs.org), or micromamba" >&2; return 1; }
    say "installing Node.js $major"
    micromamba create -q -y -p "$home" -c conda-forge "nodejs=$major" >/dev/null || return
  fi
  export PATH=$home/bin:$PATH
}

# The commands java or a python with venv need not come from Debian packages.
need_python() { python3 -c 'import ensurepip, venv' 2>/dev/null || need_packages python3 python3-venv; }

need_drivers() {
  [ -f /usr/share/java/postgresql.jar ] || need_packages libpostgresql-jdbc-java
  command -v javac >/dev/null || need_packages default-jdk-headless
  need_node
  need_python
  local home=$cache/drivers
  mkdir -p "$home"
  if [ ! -x "$home/py/bin/python" ] || ! "$home/py/bin/python" -c 'import psycopg' 2>/dev/null; then
    python3 -m venv "$home/py"
    "$home/py/bin/pip" install -q --disable-pip-version-check 'psycopg[binary]>=3.2,<4'
  fi
  if [ ! -d "$home/node/node_modules/pg-cursor" ]; then
    npm install --silent --no-audit --no-fund --prefix "$home/node" pg@8 pg-cursor@2
  fi
}

# Network fault tests need network namespaces, which only root can create.
need_namespaces() {
  { command -v ip && command -v mkfs.ext4 && command -v fsfreeze; } >/dev/null ||
    need_packages iproute2 e2fsprogs mount util-linux
}

# cargo_deny ARGUMENT...: installs cargo-deny from conda-forge, or else from its source, and runs it.
cargo_deny() {
  local version=0.19.0
  local home=$cache/cargo-deny-$version
  if [ ! -x "$home/bin/cargo-deny" ]; then
    echo "installing cargo-deny $version"
    { command -v micromamba >/dev/null && micromamba create -q -y -p "$home" -c conda-forge "cargo-deny=$version"; } ||
      env -u CARGO_TARGET_DIR cargo install --locked --quiet --root "$home" "cargo-deny@$version" || return
  fi
  "$home/bin/cargo-deny" "$@"
}

# need_s3: installs SeaweedFS from conda-forge, and names it in PONTOON_WEED unless that is set.
need_s3() {
  [ -z "${PONTOON_WEED:-}" ] || return 0
  local home=$cache/seaweedfs
  if [ ! -x "$home/bin/weed" ]; then
    say "installing SeaweedFS"
    command -v micromamba >/dev/null || { echo "set PONTOON_WEED to SeaweedFS's weed, or install micromamba" >&2; return 1; }
    micromamba create -q -y -p "$home" -c conda-forge seaweedfs=4.18 >/dev/null || return
  fi
  export PONTOON_WEED=$home/bin/weed
}

need_nextest() {
  cargo nextest --version >/dev/null 2>&1 && return 0
  say "installing cargo-nextest"
  cargo install --locked --quiet cargo-nextest
}
