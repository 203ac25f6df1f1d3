#!/bin/sh
# Stands for the user's job. It runs until the file `go` exists, and fails if the file `fail` exists.
env > job.env
echo begin >> log
until [ -e go ]; do
    [ -e log ] || exit 1 # The test is over, and its folder is gone.
    sleep 0.05
done
echo end >> log
[ ! -e fail ] || exit 3
