"""Power loss and failing system calls, on LMDB with and without a mirror.

`explore.py` traces a workload with strace, and builds the disk images that a power loss could leave if unflushed writes
go missing. `syscall_errors.py` makes one system call after another fail.

Each image must have every acknowledged write, an intent for each request that reached a provider, and no partial
transaction. Recovering from the image must neither duplicate nor lose an effect (`checker.py`).
"""
