#!/bin/sh
# Galera's state transfer between two nodes on one machine: the donor copies its files into the joiner's data folder. MariaDB starts
# this script on both nodes, and reads what it prints.
set -eu
bypass= domain=0
while [ $# -gt 0 ]; do
    case $1 in
    --role) role=$2 ;;
    --address) address=$2 ;;
    --datadir) data=$2 ;;
    --parent) parent=$2 ;;
    --gtid) state=$2 ;;
    --gtid-domain-id) domain=$2 ;;
    --bypass) bypass=yes ;;
    esac
    shift
done

# Prints a file and removes it, once it is written. Gives up when the node has ended.
take() {
    until [ -s "$1" ]; do
        kill -0 "${parent:-$PPID}"
        sleep 0.05
    done
    cat "$1"
    rm "$1"
}

if [ "$role" = joiner ]; then
    rm -f "$data/transferred"
    echo "ready $data"
    take "$data/transferred"
    exit
fi

# With --bypass the joiner lacks only some writes, which Galera sends by itself.
state="$state $domain"
if [ -z "$bypass" ]; then
    echo "flush tables"
    state=$(take "$data/tables_flushed")
    find "$address" -mindepth 1 -maxdepth 1 -type d -exec rm -r {} +
    find "$data" -mindepth 1 -maxdepth 1 \( -type d -o -name 'ib*' -o -name 'undo*' -o -name 'aria_log*' \) \
        -exec cp --archive --sparse=always --target-directory="$address" {} +
fi
echo continue
echo "$state" >"$address/transferred"
echo "done $state"
