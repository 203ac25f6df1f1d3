#!/usr/bin/env bash
# Usage: hold.sh NAME COMMAND...
# Runs the command while `curl -N` holds a lock of `cerrojo serve`. Needs Linux, bash 4.4 and curl.
# Where you can install `cerrojo`, prefer `cerrojo run` on the store http://.
#
# docs/server.md lists the settings. CERROJO_WAIT_SECONDS limits the wait (default 60), and CURL_CA_BUNDLE names a private
# certificate authority. On etcd and ZooKeeper, choose a TTL of at least 100 round trips from the server to the store.
#
# The command must be a program, not a builtin or function. It gets the caller's environment and CERROJO_TOKEN. It runs in the
# background, so it cannot read from a terminal, and it does not inherit the file descriptors 3 to 6.
# The exit status is the command's, 75 if the lock is still taken after the wait, or 1 after a loss or another failure.
#
# - If a server restarts or a line is overdue, the script renews and connects to the next server. While no server has room for
#   a hold, it keeps the lock by renewals.
# - After a loss, TERM, INT or HUP, the command's process group gets TERM, and KILL after the grace period. The signals miss a
#   process that leaves the group, such as a daemon, `setsid`, or `timeout` without `--foreground`.
# - If the script is killed or stopped, a second process, the watcher, ends the command before the validity ends. The TTL frees
#   the lock of a killed script. A stopped script keeps the lock while its hold is open.
# - The script wakes a stopped watcher. If the watcher is killed, the script ends the command, releases and exits with 1.
#   If both are killed, the command goes on without the lock.
# - An approximate store has no token to compare. If the lock is broken with `--now` between a renewal and the next hold, the
#   script may take it anew without noticing.
#
# shellcheck disable=SC2317,SC2329 # It does not see that `spawn` and `trap` call functions.
(($# >= 2)) || { echo "usage: $0 NAME COMMAND..." >&2; exit 2; }
# The variables, functions and options below may replace those that the caller has exported. The command gets these back.
caller="$(declare -px; declare -pfx)
set +mu; shopt -u extglob; shopt -s ${BASHOPTS//:/ }; set -o ${SHELLOPTS//:/ -o }"
export -n caller
set +aeC +o pipefail +o posix -u
shopt -s extglob
watcher='' work=''

# Sets $now, in milliseconds since the boot. $SECONDS would follow the wall clock.
tick() { local up; read -r up _ </proc/uptime; now=$((10#${up/./} * 10)); }
# Sets $left to the seconds until a time, for `read -t`.
seconds_until() { tick; left=$(($1 > now ? $1 - now : 1)); printf -v left %d.%03d $((left / 1000)) $((left % 1000)); }
field() { [[ $line =~ \"$1\":\"?([0-9a-z]+) ]] && echo "${BASH_REMATCH[1]}"; }
quote() { local text=${1//\\/\\\\}; echo "\"${text//\"/\\\"}\""; }
fail() { echo "$([[ $watcher ]] && echo 'lost the lock' || echo failed): $1" >&2; exit "${2:-1}"; }
# Sends the main loop a line that belongs to no request.
tell() { echo "0 0 0 $1" >&4; }
# Starts a job in a process group of its own, so that a signal reaches its children too.
spawn() { set -m; "$@" 3<&- <&0 & set +m; }

# Both http://A,B and http://A,http://B name two servers.
url=${CERROJO_URL:-http://127.0.0.1:7420} scheme='' path='' servers=()
if [[ $url != *://*://* && $url =~ ^([^/]*//)([^/]*)(.*) ]]; then
  scheme=${BASH_REMATCH[1]} url=${BASH_REMATCH[2]} path=${BASH_REMATCH[3]}
fi
form='^https?://([[:alnum:]_.-]+|\[[[:alnum:]:.]+\])(:[0-9]+)?(/[[:alnum:]_.~%/-]*)?$'
while read -r -d , part; do
  read -r part <<<"$scheme$part$path"
  # The error leaves out the value, which may have a secret.
  [[ $part =~ $form ]] || fail 'CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420' 2
  servers+=("$part")
done <<<"$url,"
[[ ${CERROJO_WAIT_SECONDS:-} != *[!0-9]* ]] || fail 'CERROJO_WAIT_SECONDS must be a whole number' 2
# A token from a file may have a line end or a byte order mark.
read -r bearer < <(LC_ALL=C tr -cd ' -~' <<<"${CERROJO_BEARER:-}")
name=$(quote "$1")
shift
# With an owner of our own, a cut connection frees nothing, and we can connect again.
owner=$(od -An -v -N16 -tx1 /dev/urandom | tr -d ' \n')
ttl=",\"ttl\":\"${CERROJO_TTL_SECONDS:-30}s\""
fields="$ttl,\"host\":$(quote "$HOSTNAME"),\"pid\":$$"
fields+=${CERROJO_LABEL:+,\"label\":$(quote "$CERROJO_LABEL")}
within=',"answer_within":"1s"'
# The command gets a quarter of the TTL to stop, and at most this.
grace_ms_max=5000
connections=() newest=0 server=0 token='' grace=0 lead=0 stop_at=0 renewed=0 text=''

# post PATH MORE_FIELDS [CURL_OPTION...]. Secrets stay out of curl's arguments, which every user can read.
post() {
  local url=${servers[server % ${#servers[@]}]}
  curl -sSN "${url%/}/v1/$1" --connect-timeout 10 "${@:3}" --data-binary @- \
    --header @<(echo "${bearer:+Authorization: Bearer $bearer}") <<<"{\"name\":$name,\"owner\":\"$owner\"$2}"
}

# A further hold would take a lost lock anew, so a renewal goes first. It also gets in when the server has no room for a hold.
renew() {
  local answer
  answer=$(post renew "$ttl" --max-time 10 --write-out '\nended %{http_code}')
  echo "${answer%ended 200}"
  [[ $answer == *'ended 200' ]]
}

# Puts before each line of the answer which request it belongs to.
# If this script is killed, the next line finds no reader, which ends curl.
request() {
  {
    if [[ $1 != hold || -z $watcher ]] || renew; then post "$@" --write-out '\nended %{http_code}\n'; fi
  } | while read -r line; do echo "$newest $server $now $line" || break; done >&4
}

# Sends one more request, and leaves the earlier ones open: they may still be answered.
connect() {
  tick
  newest=$((newest + 1))
  spawn request "$@"
  connections[newest]=$! server=$((server + 1))
  disown
}

close_before() {
  for i in "${!connections[@]}"; do
    ((i < $1)) && { kill -- "-${connections[i]}" 2>/dev/null; unset 'connections[i]'; }
  done
}

start() {
  tell "group $BASHPID"
  eval "$caller"$'\n'"export CERROJO_TOKEN=${token#null}" 2>/dev/null
  exec -- "$@" >&6 4>&- 5>&- 6>&-
}

# The command leads its group, so it stays there if it asks for one of its own, as `timeout` does.
# This parent is outside, and reports the end even if the whole group is killed.
run() {
  spawn start "$@"
  echo $!
  wait $! 2>/dev/null
  tell "exit $?"
}

stop() {
  tick
  local kill_at=$((now + grace))
  kill -- "-$work" || return
  while tick && ((now < kill_at)); do kill -0 -- "-$work" || return; sleep 0.05; done
  kill -KILL -- "-$work"
} 2>/dev/null

# Runs the command until the last time that it was sent. So the command also stops if this script is stopped or killed.
watch() {
  { read -r work < <(run "$@"); } 6>&1
  trap '' HUP INT TERM PIPE
  while seconds_until "$stop_at" && ((now < stop_at)) && read -r -t "$left" stop_at <&5; do :; done
  tell late 2>/dev/null
  stop
}

# The command must have ended before the release. If no server answers within about 5 s, the TTL frees the lock.
finish() {
  if [[ $watcher ]]; then
    kill -CONT -- "-$watcher"
    echo 0 >&5
    while kill -0 "$watcher"; do wait "$watcher"; done
    # The watcher may have been killed.
    [[ $work ]] && stop
  fi
  close_before $((newest + 1))
  local first=$((newest + 1))
  server=$preferred
  for _ in {1..7}; do
    connect release ''
    due=$((now + 500 + RANDOM % 500))
    while seconds_until "$due" && read -r -t "$left" id _ _ line <&3; do
      [[ $line == 'ended '[24]?? && $line != *@(408|429) ]] && ((id >= first)) && break 2
    done
  done
  close_before $((newest + 1))
} >/dev/null 2>&1

# One pipe has the servers' lines and the end of the command, so one loop can wait for both. The other leads to `watch`.
folder=$(mktemp -d) && mkfifo "$folder/lines" "$folder/times" &&
  exec 3<>"$folder/lines" 5<>"$folder/times" && exec 4>"$folder/lines" && rm -r "$folder" || exit 1
tick
wait_end=$((now + 10#${CERROJO_WAIT_SECONDS:-60} * 1000)) due=$now preferred=0
deadline=$((wait_end + 5000))
trap finish EXIT
# A signal goes through the pipe too. If bash exits in the middle of `read -t`, it cannot read again in `finish`.
trap 'tell "exit 129"' HUP
trap 'tell "exit 130"' INT
trap 'tell "exit 143"' TERM

while tick && ((now < deadline)); do
  if ((now >= due)); then
    # curl ends a short request after 10 to 16 s of silence, or copies to a frozen server would pile up.
    connect hold "$fields$within,\"wait\":\"$((wait_end > now ? wait_end - now : 0))ms\"" \
      --speed-time $((${#within} ? 10 : 0))
    # Without an answer, a copy follows.
    # At a fixed rate, a round-robin balancer could send every copy to the same server.
    due=$((now + 500 + RANDOM % 500))
    ((wait_end < now)) || if [[ $within ]]; then due=$((due + 1500)); else due=$((wait_end + 1000)); fi
  fi
  # The time can run out in the middle of a line.
  seconds_until $((due < deadline ? due : deadline))
  IFS= read -r -t "$left" part <&3 || { text+=$part; continue; }
  read -r id from sent line <<<"$text$part"
  text=''
  tick
  ((now < deadline)) || break
  ((id == 0)) || [[ ${connections[id]:-} ]] || continue
  case $line in
    'exit '*) exit "${line#exit }" ;;
    'group '*) work=${line#group } ;;
    late) break ;;
    'ended '*)
      unset 'connections[id]'
      if ((id == newest && id != renewed && due > now)); then
        echo "retrying hold: the request has ended (HTTP status ${line#ended })" >&2
        due=$((now + 100 + RANDOM % 400))
      fi
      ;;
    *'"queued":'*'}')
      close_before "$id"
      # A server whose store does not answer says false.
      [[ $(field queued) == true ]] && server=$from preferred=$from
      ((id == newest)) && due=$now
      ;;
    # A grant, or a renewal.
    *'"ttl_ms":'*'}')
      [[ -z $watcher || $(field token) == "$token" ]] || fail 'its token changed'
      # An earlier hold knows nothing of this answer. Its server may wake from a freeze, and report a loss.
      close_before "$id"
      if [[ $(field event) == granted ]]; then
        owner=$(field owner) token=$(field token) grace=$(($(field ttl_ms) / 4)) renewed=0
        grace=$((grace < grace_ms_max ? grace : grace_ms_max))
        lead=$((($(field valid_for_ms) - grace * 5 / 4) / 2))
      else
        renewed=$id
      fi
      ;&
    *'"event":"held"'*'}' | *'"event":"reconnect"'*'}')
      # A line counts from its request, however late it is read. A quarter more than the grace leaves time for KILL.
      valid=$(field valid_for_ms)
      end=$((sent + $(field waited_ms || echo 0) + valid - grace * 5 / 4))
      # A line may add no time: a hold promises 20 s at most, and a renewal can promise more.
      # A server without its store sends such lines too, so they keep us at their server only while much time is left.
      ((end > stop_at || now < stop_at - lead)) || continue
      stop_at=$((end > stop_at ? end : stop_at)) preferred=$from
      # Send a fresh request when half of the time is used, or before the allowance for drift is large.
      due=$((stop_at - lead < sent + valid * 5 ? stop_at - lead : sent + valid * 5)) server=$from
      # If the next line is overdue before that, ask the next server.
      ((due < now + 4000)) || due=$((now + 4000)) server=$((from + 1))
      if [[ $watcher ]]; then
        kill -0 "$watcher" 2>/dev/null || fail 'the watcher of its command has ended'
        kill -CONT -- "-$watcher"
        deadline=$stop_at
        echo "$stop_at" >&5
      elif ((lead > 0 && now < stop_at - lead)); then
        deadline=$stop_at wait_end=0
        spawn watch "$@"
        watcher=$!
      fi
      ;;
    *'"kind":"'@(limit|unavailable|indeterminate|corrupt)'"'* | *'"status":408'*) ;;
    *'"kind":"contended"'*) fail "$line" "$([[ $watcher ]] || echo 75)" ;;
    *'"event":"lost"'*) fail "$line" ;;
    # A server of 0.1.0 waits in one request.
    *'unknown field'*answer_within*) [[ $within ]] && within='' due=$now server=$from ;;
    *'"kind":"'*) fail "$line" ;;
  esac
done
fail 'no answer in time'
