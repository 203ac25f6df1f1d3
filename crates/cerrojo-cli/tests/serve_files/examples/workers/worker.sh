#!/usr/bin/env bash
# Becomes hold.sh, with a command that works as scene.rs describes.

say() { echo "$CERROJO_LABEL $1"; }

work() {
  trap 'say stopping; sleep "${STOP_MS}e-3"; say stopped; exit' TERM
  say "holding $CERROJO_TOKEN"
  while read -r line; do [[ $line == await ]] || say wrote; done
  say ended
}

export CERROJO_LABEL=$2 CERROJO_TTL_SECONDS=$3 CERROJO_WAIT_SECONDS=$4 STOP_MS=$5
export -f say work
say started
exec ./hold.sh "$1" bash -c work
