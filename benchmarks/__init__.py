"""Benchmarks. Run `python -m benchmarks --help` from a checkout.

Each package except `support` is a suite that answers one question. To add a part to a suite, write a module with a
`run(options)` function and list it in `PARTS` in `__main__.py`.
"""
