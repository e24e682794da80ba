"""Pickles results that are more than built-in values. Importing it is slow."""

import cloudpickle  # type: ignore[import-untyped]

from .pickling import references


class ResultPickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, value: object) -> object:
        reduced = references.reduce(value)
        return super().reducer_override(value) if reduced is NotImplemented else reduced
