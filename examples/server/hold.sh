#!/usr/bin/env bash
# Usage: hold.sh NAME COMMAND...
# Runs the command while `curl -N` holds a lock of `cerrojo serve`. Needs Linux. See docs/server/examples.md.
set -u
(($# >= 2)) || { echo "usage: $0 NAME COMMAND..." >&2; exit 2; }

server=${CERROJO_URL:-http://127.0.0.1:7420}
wait_seconds=60
name=${1//\\/\\\\}
name=${name//\"/\\\"}
shift
# With an owner of our own, a cut connection frees nothing, and we can connect again.
owner=$(od -An -v -N16 -tx1 /dev/urandom | tr -d ' \n')
connection='' work='' token='' sent=0

# Milliseconds since the boot. $SECONDS would follow the wall clock.
now() { local up; read -r up _ </proc/uptime; echo $((10#${up/./} * 10)); }
field() { [[ $line =~ \"$1\":\"?([0-9a-z]+) ]] && echo "${BASH_REMATCH[1]}"; }
fail() { echo "$([[ $work ]] && echo 'lost the lock' || echo failed): $1" >&2; exit 1; }
# Starts a job in a process group of its own, so that a signal reaches its children too.
spawn() { set -m; "$@" 3<&- & set +m; disown; }

# post PATH MORE_FIELDS [CURL_OPTION...]. Secrets stay out of curl's arguments, which every user can read.
post() {
  curl -sSN "${server%/}/v1/$1" --connect-timeout 5 "${@:3}" --data-binary @- \
    --header @<(echo "${CERROJO_BEARER:+Authorization: Bearer $CERROJO_BEARER}") \
    <<<"{\"name\":\"$name\",\"owner\":\"$owner\"$2}"
}

# If this script is killed, the next line finds no reader, which ends curl and this loop.
connect() {
  while echo "sent $(now)"; do
    post hold ",\"ttl\":\"${CERROJO_TTL_SECONDS:-30}s\",\"wait\":\"${wait_seconds}s\""
    printf '\nended\n'
    sleep 1
  done >&4
}

run() {
  CERROJO_TOKEN=${token#null} "$@" 4>&-
  printf '\nexit %s\n' $? >&4
}

# The work must have ended before the release.
finish() {
  if [[ $work ]] && kill -- "-$work"; then
    for _ in {1..20}; do kill -0 -- "-$work" && sleep 0.1; done
    kill -KILL -- "-$work"
  fi
  kill -- "-$connection"
  post release '' --max-time 5 --retry 2 --retry-max-time 5 --retry-connrefused
} >/dev/null 2>&1

# One pipe has the server's lines and the end of the work, so one loop can wait for both.
folder=$(mktemp -d) && mkfifo "$folder/lines" && exec 3<>"$folder/lines" 4>"$folder/lines" && rm -r "$folder" || exit 1
trap finish EXIT
deadline=$(($(now) + (wait_seconds + 5) * 1000))
spawn connect
connection=$!

while left=$((deadline - $(now))) && ((left > 0)) && read -r -t "$((left / 1000)).$((left % 1000 / 100))1" line <&3; do
  (($(now) < deadline)) || break
  case $line in
    'sent '*) sent=${line#sent } ;;
    'exit '*) exit "${line#exit }" ;;
    ended) echo 'retrying hold' >&2 ;;
    *'"event":"granted"'*'}')
      [[ -z $work || $(field token) == "$token" ]] || fail 'its token changed'
      owner=$(field owner) token=$(field token)
      deadline=$((sent + $(field waited_ms) + $(field valid_for_ms)))
      if [[ -z $work ]] && (($(now) < deadline)); then
        spawn run "$@"
        work=$!
      fi
      ;;
    *'"event":"held"'*'}' | *'"event":"reconnect"'*'}') deadline=$(($(now) + $(field valid_for_ms))) ;;
    *'"kind":"limit"'* | *'"kind":"unavailable"'* | *'"kind":"indeterminate"'*) ;;
    *'"event":"lost"'* | *'"kind":"'*) fail "$line" ;;
  esac
done
fail 'no answer in time'
