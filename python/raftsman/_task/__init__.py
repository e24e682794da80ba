"""The code that runs on the nodes.

A task may last only milliseconds, so this package avoids importing `typing`, `pickle`, `signal` and `cloudpickle`,
which together take longer than starting the container.
"""
