"""Takes kazoo's lock at SERVER and PATH, says so, and keeps it until a line arrives."""

import sys

from kazoo.client import KazooClient

client = KazooClient(hosts=sys.argv[1], timeout=40)
client.start(timeout=40)
with client.Lock(sys.argv[2], extra_lock_patterns=["-lock-"]):
    print("entered", flush=True)
    sys.stdin.readline()
client.stop()
