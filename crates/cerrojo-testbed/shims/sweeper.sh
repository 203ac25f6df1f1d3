# Reads lines until its input ends, which is when the process that started it is gone. Then it kills each
# "process PID START" with its children, and removes each "folder PATH".
trap '' HUP INT TERM
all=$(cat)

# Sets state, parent and start from /proc; fails if there is no such process.
look() {
    read -r stat <"/proc/$1/stat" || return
    set -- ${stat##*) }
    state=$1 parent=$2 start=${20}
}

await_end() {
    for _ in $(seq 200); do
        look "$1" && [ "$state" != Z ] || return
        sleep 0.05
    done
}

# Stopped first, so that it makes no more children and reaps none.
end() {
    kill -STOP "$1"
    family=$1
    for place in /proc/[0-9]*; do
        look "${place#/proc/}" && [ "$parent" = "$1" ] && family="${place#/proc/} $family"
    done
    # PostgreSQL would leave its shared memory in the kernel.
    while read -r _ segment _ _ creator _; do
        [ "$creator" = "$1" ] && ipcrm --shmem-id "$segment"
    done </proc/sysvipc/shm
    kill -KILL $family
    for member in $family; do await_end "$member"; done
}

# The start time tells our process from a stranger who got its number.
printf '%s\n' "$all" | while read -r kind pid since; do
    [ "$kind" = process ] && look "$pid" && [ "$start" = "$since" ] && end "$pid"
done
printf '%s\n' "$all" | while IFS= read -r line; do
    case $line in "folder /"*) rm -rf -- "${line#folder }" ;; esac
done
