# shellcheck shell=bash
# Runs, times and counts the steps of a test tier. Sourced, never run.
#
# The step NAME is the function step_NAME, and its exit status decides. Arguments of a tier choose steps by name.
# A line "skipped COUNT: REASON" of a step is counted, and repeated in the summary.

# shellcheck source=scripts/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$root" || exit 2

# CI compiles each crate once, which incremental compilation only slows down.
[ -z "${CI:-}" ] || export CARGO_INCREMENTAL=0

# A Rust test that returns early would count as passed. A step provides what its tests need, or is skipped whole.
export PONTOON_FORBID_SKIPS=1

# The exit status of a step whose input is absent.
SKIPPED=77
chosen=$*
results=$(mktemp -d)
trap 'rm -rf "$results"' EXIT
touch "$results/table" "$results/skips" "$results/failures"

slt() { "$CARGO_TARGET_DIR/debug/slt" "$@"; }

nextest() { cargo nextest run --no-fail-fast --status-level pass --final-status-level fail "$@"; }

# skip REASON: ends the current step, which counts as one skip.
skip() {
  echo "skipped 1: $1"
  exit "$SKIPPED"
}

# corpus FLAG...: a suite whose failures must be the listed ones. A corpus that lacks the suite is a failure.
corpus() {
  [ -d "$PONTOON_CORPUS" ] || skip "the whole suite, because there is no $PONTOON_CORPUS"
  slt --known sqllogictest/known "$@"
}

# skip_tests REASON ARGUMENT...: counts the tests that these arguments of nextest choose as skipped.
skip_tests() {
  local count
  count=$(cargo nextest list --cargo-quiet --message-format json "${@:2}" | grep -o '"status":"matches"' | wc -l) &&
    echo "skipped $count: $1"
}

# counts LOG: the numbers of passed, failed, known to fail and skipped checks that libtest, nextest, slt and the
# scripts have printed, and the number of lines with totals.
counts() {
  awk '
    function before(word) { return match($0, "[0-9]+ " word) ? substr($0, RSTART) + 0 : 0 }
    /^test result: |^ *Summary |(^|: )[0-9]+ passed, [0-9]+ failed(, [0-9]+ known, [0-9]+ skipped)?$/ {
      totals++; ok += before("passed"); bad += before("failed"); known += before("known"); skips += before("ignored")
    }
    /: [0-9]+ of [0-9]+ records pass/ {
      totals++; n = before("of [0-9]+ records"); ok += n; bad += before("records pass") - n
    }
    /^skipped [0-9]+: / { skips += $2 }
    END { print ok + 0, bad + 0, known + 0, skips + 0, totals + 0 }' "$1"
}

# run_step NAME: a step also fails if its totals show a failure, or nothing that passed.
run_step() {
  local name=$1 began=$SECONDS status outcome=ok ok bad known skips totals
  say "$name"
  "step_$name" </dev/null 2>&1 | tee "$results/$name.log"
  status=${PIPESTATUS[0]}
  read -r ok bad known skips totals < <(counts "$results/$name.log")
  if ((status == SKIPPED && skips > 0)); then
    outcome=skipped
  elif ((status != 0 || bad > 0 || (totals > 0 && ok == 0))); then
    outcome=FAILED bad=$((bad > 0 ? bad : 1))
    grep . "$results/$name.log" | tail -n 12 | cut -c -300 | sed "s/^/FAILED in $name: /" >>"$results/failures"
  elif ((totals == 0)); then
    ok=1
  fi
  sed -nE "s/^skipped ([0-9]+): /SKIPPED \1 in $name: /p" "$results/$name.log" >>"$results/skips"
  echo "$name: $outcome after $((SECONDS - began)) s"
  echo "$outcome $name $((SECONDS - began)) $ok $bad $known $skips" >>"$results/table"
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
  wait "$worker" || echo "FAILED worker 0 0 1 0 0" >>"$results/table"
}

# finish: prints the last lines of each failed step, the times and the counts, and exits with 1 if a step has failed.
finish() {
  say "$0 after $((SECONDS / 60)) min $((SECONDS % 60)) s"
  cat "$results/skips" "$results/failures"
  awk '
    BEGIN { printf "%35s %7s %7s %7s %7s\n", "time", "passed", "failed", "known", "skipped" }
    {
      printf "%-8s %-18s %5d s %7d %7d %7d %7d\n", $1, $2, $3, $4, $5, $6, $7
      passed += $4; failed += $5; known += $6; skipped += $7
    }
    END {
      printf "%d passed, %d failed, %d known, %d skipped\n", passed, failed, known, skipped
      exit failed > 0
    }' "$results/table"
  exit
}
