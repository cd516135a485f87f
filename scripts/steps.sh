# shellcheck shell=bash
# Runs, times and counts the steps of a test tier. Sourced, never run.
#
# The step NAME is the function step_NAME, and its exit status decides. Arguments of a tier choose steps by name.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root" || exit 2

# CI compiles each crate once, which incremental compilation only slows down.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0

# The exit status of a step whose input is absent.
SKIPPED=77
chosen=$*
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
touch "$results/table"

slt() { "$CARGO_TARGET_DIR/debug/slt" "$@"; }

nextest() { cargo nextest run --no-fail-fast --status-level pass --final-status-level fail "$@"; }

# skip REASON: ends the current step.
skip() {
  echo "skipped: $1"
  exit "$SKIPPED"
}

# counts LOG: the numbers of passed and of failed checks that libtest, nextest, slt and the scripts have printed.
counts() {
  awk '
    function before(word) { return match($0, "[0-9]+ " word) ? substr($0, RSTART) + 0 : 0 }
    /^test result: |^ *Summary |(^|: )[0-9]+ passed, [0-9]+ failed$/ { ok += before("passed"); bad += before("failed") }
    /: [0-9]+ of [0-9]+ records pass/ { n = before("of [0-9]+ records"); ok += n; bad += before("records pass") - n }
    END { print ok + 0, bad + 0 }' "$1"
}

run_step() {
  local name=$1 began=$SECONDS status outcome=ok ok bad
  say "$name"
  "step_$name" </dev/null 2>&1 | tee "$results/$name.log"
  status=${PIPESTATUS[0]}
  read -r ok bad < <(counts "$results/$name.log")
  case $status in
    0) ok=$((ok > 0 ? ok : 1)) ;;
    "$SKIPPED") outcome=skipped ;;
    *) outcome=FAILED bad=$((bad > 0 ? bad : 1)) ;;
  esac
  echo "$name: $outcome after $((SECONDS - began)) s"
  echo "$outcome $name $((SECONDS - began)) $ok $bad" >>"$results/table"
  [ "$outcome" != FAILED ]
}

is_chosen() { [[ -z $chosen || " $chosen " == *" $1 "* ]]; }

# begin: checks the chosen names, and runs the step `build`, which all others need.
begin() {
  local name
  for name in $chosen; do
    declare -F "step_$name" >/dev/null && continue
    echo "usage: $0 [STEP...]; the steps are: $(compgen -A function step_ | cut -c6- | xargs)" >&2
    exit 2
  done
  need_rust
  run_step build || finish
}

# in_turn STEP...
in_turn() {
  local name
  for name; do
    if is_chosen "$name"; then run_step "$name"; fi
  done
}

# take_steps STEP...: runs those that no other worker has taken. The output of a step appears at its end.
take_steps() {
  local name
  for name; do
    if is_chosen "$name" && mkdir "$results/$name.taken" 2>/dev/null; then
      run_step "$name" >"$results/$name.out"
      flock "$results/table" cat "$results/$name.out"
    fi
  done
}

# two_at_a_time STEP...: for steps that keep one core busy each. List the longest first.
two_at_a_time() {
  take_steps "$@" &
  local worker=$!
  take_steps "$@"
  wait "$worker" || echo "FAILED worker 0 0 1" >>"$results/table"
}

# finish: prints the times and the counts, and exits with 1 if a step has failed.
finish() {
  say "$0 after $((SECONDS / 60)) min $((SECONDS % 60)) s"
  awk '
    { printf "%-8s %-18s %5d s\n", $1, $2, $3; passed += $4 }
    $1 == "FAILED" { failed += $5 }
    $1 == "ok" { tolerated += $5 }
    $1 == "skipped" { skipped++ }
    END {
      if (tolerated) print tolerated " checks of the corpus do not pass, which its minimums allow"
      if (skipped) print "skipped steps: " skipped
      print passed + 0 " passed, " failed + 0 " failed"
      exit failed > 0
    }' "$results/table"
  exit
}
