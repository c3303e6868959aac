"""The second half of the consumers' workload: a shop whose orders expire, and whose declined charges are compensated.

`workload` runs the shop, and sends the commands in `requests`. `plans` lists the effects and commands of each event,
some of which give up or are refused. `timers`, `sagas`, `steps` and `repeats` have the invariants.
"""
