"""The second half of the consumers' workload: a shop whose orders expire, and whose declined charges are compensated.

`workload` runs the shop, and sends the commands in `requests`. `timers` and `sagas` have the invariants.
"""
